"""The sources of credentials. A proxy is set, which no request to a metadata address may take."""

import json
import subprocess
from collections.abc import Mapping
from pathlib import Path

import isolation
from cluster import Cluster, Node
from isolation import folder
from mocks import KEYS, S3_URL, Answer, Bucket, Issuer, Proxy, at, log_after_tiering
from real_stores import check_failed_copies_cost_nothing, one_node
from results import expect
from tiering_stores import BUCKET, self_signed

INSTANCE = Issuer("of-instance", address=isolation.INSTANCE_ADDRESS)
CONTAINER = Issuer("of-container", address=isolation.CONTAINER_ADDRESS)
PROVIDER_CLASS = "rsm.config.storage.aws.credentials.provider.class"
ROLE_PROFILE = "[default]\nrole_arn = arn:aws:iam::1:role/r\ncredential_source = Ec2InstanceMetadata\n"
JVM_KEYS = "-Daws.accessKeyId=of-jvm -Daws.secretAccessKey=confidential"
AZURE_KEY = "a2V5IG9mIHRoZSB0ZXN0cw=="
GCS_URL = {"kavka.remote.storage.url": f"gs://{BUCKET}"}
STORE = "behind-the-proxy.test"


def file_with(text: str) -> str:
    path = folder() / "file"
    path.write_text(text)
    return str(path)


def check_login(
    login: str, variables: Mapping[str, str], properties: Mapping[str, object] = S3_URL, jvm: str = ""
) -> str:
    """Each request to the bucket must have `login` in its authorization. It returns the node's log."""
    bucket = Bucket()
    proxy, endpoint = Proxy({STORE: bucket}), f"http://{STORE}"
    usual = {
        **at(endpoint),
        "AZURE_ENDPOINT": endpoint,
        "GOOGLE_BASE_URL": endpoint,
        "HTTP_PROXY": proxy.url(),
    }
    log = log_after_tiering({**usual, **variables}, properties, jvm)
    assert all(login in found for found in bucket.logins()), bucket.logins()
    expect(proxy.hosts(), {STORE}, "the hosts that the proxy was asked for")
    return log


def check_refusal(
    reason: str, variables: Mapping[str, str], properties: Mapping[str, object] = S3_URL
) -> None:
    cluster = Cluster([Node(1, properties=dict(properties), environment=dict(variables))], directory=folder())
    try:
        cluster.format()
        cluster.start(wait=False)
        assert cluster[1].process and cluster[1].process.wait(20) != 0
        assert reason in cluster[1].log(), cluster.log_tail()
    finally:
        cluster.close()


def s3_takes_the_instance_and_warns_of_what_it_assumes_or_passes_over() -> None:
    variables = {"AWS_REGION": "", "AWS_ROLE_ARN": "role"}
    log = check_login("=of-instance/", variables, jvm="-Daws.accessKeyId=alone -Daws.profile=absent")
    passed_over = ["AWS_WEB_IDENTITY_TOKEN_FILE", "-Daws.secretAccessKey", "-Daws.profile"]
    for warning in ("us-east-1 is assumed", *passed_over):
        assert warning in log, log


def s3_takes_the_instance_at_another_address() -> None:
    check_login("=of-other/", {"AWS_EC2_METADATA_SERVICE_ENDPOINT": Issuer("of-other").url() + "/"})


def s3_takes_the_container_by_its_relative_uri() -> None:
    check_login("=of-container/", {"AWS_CONTAINER_CREDENTIALS_RELATIVE_URI": "/v2/credentials"})


def s3_takes_the_container_by_its_full_uri() -> None:
    name = "AWS_CONTAINER_AUTHORIZATION_TOKEN"
    for token, variables in [
        ("in-file", {f"{name}_FILE": file_with("in-file"), name: "in variable"}),
        ("in variable", {name: "in variable"}),
        (None, {}),
    ]:
        agent = Issuer("of-pod")
        check_login("=of-pod/", {"AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{agent.url()}/v1", **variables})
        expect(agent.requests[0].headers.get("authorization"), token)


def s3_takes_a_web_identity_and_the_endpoints_of_china() -> None:
    hosts = ["sts.cn-north-1.amazonaws.com.cn", f"{BUCKET}.s3.cn-north-1.amazonaws.com.cn"]
    identity = self_signed(folder(), ",".join(f"DNS:{host}" for host in hosts))
    service, bucket = Issuer("of-web", identity), Bucket(identity)
    variables = {
        "AWS_REGION": "cn-north-1",
        "AWS_ROLE_ARN": "role",
        "AWS_WEB_IDENTITY_TOKEN_FILE": file_with("the-token"),
        "HTTPS_PROXY": Proxy({hosts[0]: service, hosts[1]: bucket}).url(),
        "SSL_CERT_FILE": str(identity.certificate),
    }
    log = log_after_tiering(variables, jvm=f"{JVM_KEYS} -Daws.roleArn=another")
    assert "not use -Daws.accessKeyId and -Daws.roleArn" in log, log
    expect(service.requests[0].query["RoleArn"], ["role"])
    expect(service.requests[0].query["WebIdentityToken"], ["the-token"])
    assert all("=of-web/" in login for login in bucket.logins()), bucket.logins()


def s3_takes_the_keys_in_the_options_of_the_jvm() -> None:
    log = check_login("=of-jvm/", {}, jvm=JVM_KEYS)
    assert "confidential" not in log


def s3_logs_no_secret_after_a_refused_login() -> None:
    """The store even repeats the secret and the token."""
    bucket, jvm = Bucket(), f"{JVM_KEYS} -Daws.sessionToken=confidential-token"
    bucket.path_style_refusal = Answer(403, b"<Code>InvalidToken</Code> confidential confidential-token")
    with one_node(S3_URL, at(bucket.url()) | {"JAVA_TOOL_OPTIONS": jvm}) as cluster:
        check_failed_copies_cost_nothing(cluster, "InvalidToken")
        assert "confidential" not in cluster[1].log()


def s3_prefers_the_variables_and_their_profile_to_the_options_of_the_jvm() -> None:
    assert "not use -Daws.accessKeyId" in check_login("=of-variables/", KEYS, jvm=JVM_KEYS)
    profile = f"{ROLE_PROFILE}aws_access_key_id = of-profile\naws_secret_access_key = s\n"
    variables = {"AWS_SHARED_CREDENTIALS_FILE": file_with(profile)}
    assert "not use -Daws.profile" in check_login("=of-profile/", variables, jvm="-Daws.profile=absent")


def s3_takes_the_keys_of_a_profile_from_either_file() -> None:
    keys = "aws_access_key_id = of-profile\naws_secret_access_key = s\n"
    for name, heading in [("AWS_SHARED_CREDENTIALS_FILE", "[p]"), ("AWS_CONFIG_FILE", "[profile p]")]:
        check_login("=of-profile/", {name: file_with(f"{ROLE_PROFILE}{heading}\n{keys}"), "AWS_PROFILE": "p"})


def s3_refuses_a_profile_only_if_another_identity_would_stand_in() -> None:
    for key, text in [
        ("role_arn", ROLE_PROFILE),
        ("credential_process", "[default]\ncredential_process = x"),
    ]:
        check_refusal(key, {"AWS_CONFIG_FILE": file_with(text)})
    check_refusal("AWS_PROFILE", {"AWS_PROFILE": "absent"})
    with_role = {"AWS_CONFIG_FILE": file_with(ROLE_PROFILE)}
    assert "cannot use the role_arn" in check_login("=of-variables/", with_role | KEYS)
    instance = {PROVIDER_CLASS: "software.amazon.awssdk.auth.credentials.InstanceProfileCredentialsProvider"}
    check_login("=of-instance/", with_role, S3_URL | instance)


def profile_with(key_id: str) -> str:
    return f"[default]\naws_access_key_id = {key_id}\naws_secret_access_key = s\n"


def in_home(text: str) -> dict[str, str]:
    return {"AWS_SHARED_CREDENTIALS_FILE": f"~/{Path(file_with(text)).relative_to(Path.home())}"}


def s3_finds_and_reads_a_profile_as_amazons_library_does() -> None:
    check_login("=last/", in_home(f"{profile_with('first')}[other]\n[default]\naws_access_key_id=last # new"))
    home = folder()
    (home / ".aws").mkdir()
    (home / ".aws/credentials").write_text(profile_with("of-home"))
    check_login("=of-home/", {"HOME": ""}, jvm=f"-Duser.home={home}")
    check_login("=of-home/", {"KAVKA_SECOND_HOME": str(home)})


def s3_acts_as_no_other_identity_if_the_profile_fails() -> None:
    """The profile's earlier keys and the instance's role would both be accepted."""
    repeated = {"AWS_SHARED_CREDENTIALS_FILE": file_with(profile_with("first") + profile_with("revoked"))}
    for variables in (repeated, in_home(profile_with("revoked"))):
        bucket = Bucket()
        with one_node(S3_URL, at(bucket.url()) | variables) as cluster:
            check_failed_copies_cost_nothing(cluster, "InvalidAccessKeyId")
        assert all("=revoked/" in login for login in bucket.logins()), bucket.logins()
    check_refusal("cannot use the role_arn", in_home(ROLE_PROFILE))


def s3_refuses_to_send_the_containers_token_without_tls() -> None:
    url = {"AWS_CONTAINER_CREDENTIALS_FULL_URI": "http://agent.invalid/v1"}
    check_refusal("without TLS", url | {"AWS_CONTAINER_AUTHORIZATION_TOKEN": "confidential"})


def s3_says_why_it_does_not_get_the_instances_role() -> None:
    check_refusal("AWS_EC2_METADATA_DISABLED", {"AWS_EC2_METADATA_DISABLED": "True"})
    silent = {"AWS_EC2_METADATA_SERVICE_ENDPOINT": Proxy({}).url()}
    with one_node(S3_URL, at(Bucket().url()) | silent) as cluster:
        check_failed_copies_cost_nothing(cluster, "hop limit")


def s3_takes_the_endpoints_for_fips_and_both_address_families() -> None:
    hosts = ["sts-fips.us-east-2.api.aws", f"{BUCKET}.s3-fips.dualstack.us-east-2.amazonaws.com"]
    identity = self_signed(folder(), ",".join(f"DNS:{host}" for host in hosts))
    proxy = Proxy({hosts[0]: Issuer("of-web", identity), hosts[1]: Bucket(identity)})
    variables = {
        "AWS_REGION": "us-east-2",
        "AWS_USE_FIPS_ENDPOINT": "true",
        "AWS_ROLE_ARN": "role",
        "AWS_WEB_IDENTITY_TOKEN_FILE": file_with("the-token"),
        "HTTPS_PROXY": proxy.url(),
        "SSL_CERT_FILE": str(identity.certificate),
    }
    log_after_tiering(variables, jvm="-Daws.useDualstackEndpoint=true")
    expect(proxy.hosts(), set(hosts))


def check_azure(login: str, variables: Mapping[str, str]) -> str:
    url = {"kavka.remote.storage.url": f"az://{BUCKET}"}
    return check_login(login, {"AZURE_STORAGE_ACCOUNT": "account", **variables}, url)


def azure_takes_the_machine_and_warns_of_what_it_passes_over() -> None:
    variables = {
        "AZURE_STORAGE_ACCOUNT_NAME": "another",
        "AZURE_STORAGE_KEY": AZURE_KEY,
        "AZURE_CLIENT_CERTIFICATE_PATH": "client.pem",
    }
    log = check_azure("Bearer of-instance", variables)
    assert "AZURE_STORAGE_KEY is not used" in log and "AZURE_CLIENT_CERTIFICATE_PATH" in log, log


def azure_takes_the_identity_of_an_app() -> None:
    app = Issuer("of-app")
    check_azure("Bearer of-app", {"IDENTITY_ENDPOINT": f"{app.url()}/msi/token", "IDENTITY_HEADER": "word"})
    expect(app.requests[0].headers["x-identity-header"], "word")


def azure_takes_the_key_of_its_command_line() -> None:
    check_azure("SharedKey account:", {"AZURE_STORAGE_KEY": AZURE_KEY})


def azure_takes_a_workload_identity_or_a_client_secret() -> None:
    for proof in (
        {"AZURE_FEDERATED_TOKEN_FILE": file_with("the-proof")},
        {"AZURE_CLIENT_SECRET": "the-proof"},
    ):
        entra = Issuer("of-entra")
        client = {"AZURE_AUTHORITY_HOST": entra.url(), "AZURE_TENANT_ID": "t", "AZURE_CLIENT_ID": "c"}
        check_azure(
            "Bearer of-entra", client | proof | {"AZURE_STORAGE_KEY": AZURE_KEY, "NO_PROXY": "127.0.0.1"}
        )
        assert b"the-proof" in entra.requests[0].body


def google_file(**fields: str) -> dict[str, str]:
    return {"GOOGLE_APPLICATION_CREDENTIALS": file_with(json.dumps(fields))}


def gcs_takes_the_metadata_server() -> None:
    check_login("Bearer of-instance", {}, GCS_URL)
    check_login(
        "Bearer of-other", {"GCE_METADATA_HOST": f"127.0.0.1:{Issuer('of-other').server_port}"}, GCS_URL
    )


def gcs_takes_a_service_account_or_a_user_and_refuses_an_external_account() -> None:
    key = subprocess.run(["openssl", "genpkey", "-algorithm", "RSA"], capture_output=True, check=True).stdout
    account = google_file(
        type="service_account", private_key=key.decode(), private_key_id="1", client_email="a"
    )
    # The node signs a token itself.
    check_login("Bearer ey", account, GCS_URL)

    identity = self_signed(folder(), "DNS:accounts.google.com")
    proxy = Proxy({"accounts.google.com": Issuer("of-user", identity)})
    user = google_file(type="authorized_user", client_id="c", client_secret="s", refresh_token="r")
    route = {"HTTPS_PROXY": proxy.url(), "SSL_CERT_FILE": str(identity.certificate)}
    check_login("Bearer of-user", user | route, GCS_URL)

    check_refusal("no external", google_file(type="external_account"), GCS_URL)


TESTS = [
    s3_takes_the_instance_and_warns_of_what_it_assumes_or_passes_over,
    s3_takes_the_instance_at_another_address,
    s3_takes_the_container_by_its_relative_uri,
    s3_takes_the_container_by_its_full_uri,
    s3_takes_a_web_identity_and_the_endpoints_of_china,
    s3_takes_the_keys_in_the_options_of_the_jvm,
    s3_logs_no_secret_after_a_refused_login,
    s3_prefers_the_variables_and_their_profile_to_the_options_of_the_jvm,
    s3_takes_the_keys_of_a_profile_from_either_file,
    s3_refuses_a_profile_only_if_another_identity_would_stand_in,
    s3_finds_and_reads_a_profile_as_amazons_library_does,
    s3_acts_as_no_other_identity_if_the_profile_fails,
    s3_refuses_to_send_the_containers_token_without_tls,
    s3_says_why_it_does_not_get_the_instances_role,
    s3_takes_the_endpoints_for_fips_and_both_address_families,
    azure_takes_the_machine_and_warns_of_what_it_passes_over,
    azure_takes_the_identity_of_an_app,
    azure_takes_the_key_of_its_command_line,
    azure_takes_a_workload_identity_or_a_client_secret,
    gcs_takes_the_metadata_server,
    gcs_takes_a_service_account_or_a_user_and_refuses_an_external_account,
]
