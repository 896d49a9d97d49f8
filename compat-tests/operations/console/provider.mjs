// Runs npm's oidc-provider with its own login pages, which take any password.
// Arguments: the port, a folder with key.pem and certificate.pem, and the redirect URIs.
import { existsSync, readFileSync } from "node:fs";
import { createServer } from "node:https";
import Provider from "oidc-provider";

const [port, folder, ...redirect_uris] = process.argv.slice(2);
const client = { redirect_uris, grant_types: ["authorization_code", "refresh_token"] };
const provider = new Provider(`https://127.0.0.1:${port}`, {
  clients: [
    { ...client, client_id: "console", client_secret: "hush: 100% +secret" },
    { ...client, client_id: "public", token_endpoint_auth_method: "none" },
  ],
  pkce: { required: () => true },
  issueRefreshToken: () => true,
  rotateRefreshToken: true,
  ttl: { AccessToken: 10 },
  findAccount: (_, sub) => (existsSync(`${folder}/disabled-${sub}`) ? undefined : { accountId: sub, claims: () => ({ sub }) }),
  extraTokenClaims: (_, token) => ({ email: `${token.accountId}@example.com` }),
  features: {
    resourceIndicators: {
      defaultResource: () => "urn:kafka",
      useGrantedResource: () => true,
      getResourceServerInfo: () => ({ scope: "kafka", audience: "kafka", accessTokenFormat: "jwt" }),
    },
  },
});
// Its pages would load a font from the internet.
provider.use((context, next) => {
  context.set("Content-Security-Policy", "default-src 'unsafe-inline'");
  return next();
});
provider.on("grant.success", ({ oidc, body }) => {
  console.log("issued", oidc.params.grant_type, body.access_token, body.id_token, body.refresh_token);
});
const tls = { key: readFileSync(`${folder}/key.pem`), cert: readFileSync(`${folder}/certificate.pem`) };
createServer(tls, provider.callback()).listen(port, "127.0.0.1", () => console.log("listening"));
