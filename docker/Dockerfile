# kavka in a container, configured as the official apache/kafka image is: by KAFKA_* variables, CLUSTER_ID, or a file at
# /mnt/shared/config/server.properties. With none of them: a node of both roles on port 9092.
#
#     docker build -f docker/Dockerfile -t kavka .
#     docker run -p 9092:9092 kavka
#
# The final image holds the binary, its libraries and the public root certificates; no shell, no package manager.

FROM rust:1-slim-bookworm AS build
WORKDIR /build
# All that Cargo.toml names, for Cargo wants to see it, whatever it builds.
COPY Cargo.toml Cargo.lock build.rs ./
COPY benches benches
COPY tests/history tests/history
COPY tests/it tests/it
COPY src src
# The target folder outlives a build and serves every checkout. Cargo compares file times with it, and a file of another
# checkout may be older than what was built there last: so the package itself is always built anew, its dependencies are not.
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/build/target,sharing=locked \
    find build.rs src benches -type f -exec touch {} + && \
    cargo build --release --locked --bin kavka && \
    mkdir -p /image/usr/local/bin && cp target/release/kavka /image/usr/local/bin/kavka
# Shared libraries and the loader, under the paths that the binary names; and the folders that a node writes.
# Kerberos is loaded only for GSSAPI, and the root certificates serve an identity provider's https address.
RUN set -eu; \
    kerberos=$(ls /usr/lib/*/libgssapi_krb5.so.2); \
    linked=$(ldd /image/usr/local/bin/kavka "$kerberos" | grep -o '/[^ ]* '); \
    for library in $kerberos $linked /etc/ssl/certs/ca-certificates.crt; do \
        mkdir -p "/image$(dirname "$library")"; cp -L "$library" "/image$library"; \
    done; \
    mkdir -p /image/etc /image/mnt/shared/config /image/var/lib/kafka/data /image/tmp /image/var/tmp; \
    echo 'appuser:x:1000:1000::/:/sbin/nologin' > /image/etc/passwd; \
    echo 'appuser:x:1000:' > /image/etc/group; \
    echo 'hosts: files dns' > /image/etc/nsswitch.conf; \
    chown -R 1000:1000 /image/mnt/shared /image/var/lib/kafka; \
    chmod 1777 /image/tmp /image/var/tmp

FROM scratch
COPY --from=build /image /
USER 1000:1000
ENV PATH=/usr/local/bin
EXPOSE 9092
VOLUME ["/var/lib/kafka/data", "/mnt/shared/config"]
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=5s --timeout=10s --start-period=10s --retries=3 CMD ["kavka", "health"]
ENTRYPOINT ["kavka"]
CMD ["docker-run"]
