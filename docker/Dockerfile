# kavka in a container. docs/reference/setup/docker.md is the manual.
#
#     docker build -f docker/Dockerfile -t kavka .                            stands in for apache/kafka and cp-kafka
#     docker build -f docker/Dockerfile -t kavka-bitnami --target bitnami .   stands in for bitnami/kafka
#     docker build -f docker/Dockerfile -t kavka-strimzi --target strimzi .   runs under Strimzi (docs/reference/setup/strimzi.md)
#     docker build -f docker/Dockerfile -t kavka-bare --target bare .         has no shell
#
# --platform linux/amd64,linux/arm64 builds for both. The compiler always runs on this machine's processor, and only the
# short later stages need an emulator.
# With --build-context binary=DIR, the images get DIR/kavka and nothing is compiled.

ARG RUST_IMAGE=rust:1.100.1-slim-bookworm
# The layers take their files from this image. It can be any Debian 12 with binutils, ca-certificates and libgssapi-krb5-2.
ARG LAYER_IMAGE=$RUST_IMAGE

FROM --platform=$BUILDPLATFORM $RUST_IMAGE AS source
RUN apt-get update && apt-get install -y --no-install-recommends python3-venv rsync
WORKDIR /source
# All that Cargo.toml names, for Cargo wants to see it, whatever it builds.
COPY Cargo.toml Cargo.lock ./
COPY benches benches
COPY tests tests
COPY src src

# This stage is apart from the build, because a program from --build-context needs the notices too.
FROM source AS notices
COPY scripts/notices scripts/
COPY deploy/other-notices deploy/
ARG TARGETARCH
RUN --mount=type=cache,target=/usr/local/cargo/registry,id=cargo-$TARGETARCH,sharing=locked \
    scripts/notices >/THIRD-PARTY-NOTICES

FROM source AS build
COPY scripts/cross-cargo scripts/zig scripts/
ARG TARGETARCH
WORKDIR /build
# This folder outlives a build and serves every checkout. Cargo goes by file times, and those of another checkout may be
# older than the last build. So a file is copied if its content differs, and then gets the time of the copy.
RUN --mount=type=cache,target=/usr/local/cargo/registry,id=cargo-$TARGETARCH,sharing=locked \
    --mount=type=cache,target=/build,id=kavka-workspace-$TARGETARCH,sharing=locked \
    rsync --recursive --perms --checksum --delete --exclude /target /source/ . && \
    program=$(scripts/cross-cargo "$(echo "$TARGETARCH" | sed 's/amd64/x86_64/; s/arm64/aarch64/')") && \
    install -D "$program" /image/usr/local/bin/kavka

FROM scratch AS binary
COPY --from=build /image/usr/local/bin/kavka /kavka

# Each of the next stages fills /layer with one layer of the images.
FROM $LAYER_IMAGE AS bare-layer
COPY --from=binary /kavka /usr/local/bin/kavka
COPY --from=notices /THIRD-PARTY-NOTICES /source/
COPY LICENSE docker/image/assemble /source/
RUN /source/assemble bare

FROM $LAYER_IMAGE AS shell-layer
RUN apt-get update && apt-get install -y --no-install-recommends busybox netcat-openbsd procps
COPY --from=bare-layer /layer /below
COPY docker/image/assemble /source/
COPY docker/image/shell /layer
RUN /source/assemble shell

FROM bare-layer AS bitnami-layer
RUN rm -r /layer
COPY docker/image/bitnami /layer
RUN /source/assemble bitnami

FROM bare-layer AS strimzi-layer
RUN rm -r /layer
COPY docker/image/strimzi /layer
RUN /source/assemble strimzi

FROM bare-layer AS default-layer
RUN rm -r /layer
COPY docker/image/default /layer
RUN /source/assemble default

FROM scratch AS base
COPY --from=bare-layer /layer /
EXPOSE 9092
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=2s --timeout=10s --start-period=10s --retries=8 CMD ["kavka", "health", "--local"]

FROM base AS bare
USER 1000:1000
ENV PATH=/usr/local/bin
VOLUME ["/var/lib/kafka/data", "/mnt/shared/config"]
ENTRYPOINT ["kavka"]
CMD ["docker-run"]

# It declares no volume, because one at /bitnami/kafka would hide the data of one that is mounted at /bitnami.
FROM base AS bitnami
COPY --from=shell-layer /layer /
COPY --from=bitnami-layer /layer /
USER 1001:0
ENV PATH=/opt/bitnami/kafka/bin:/usr/local/bin:/usr/bin:/bin KAVKA_STANDS_IN_FOR=bitnami
ENTRYPOINT ["/opt/bitnami/scripts/kafka/entrypoint.sh"]
CMD ["/opt/bitnami/scripts/kafka/run.sh"]

# The operator's pods name no user and no working directory, and give the start script as an argument.
FROM base AS strimzi
COPY --from=shell-layer /layer /
COPY --from=strimzi-layer /layer /
USER 1001:0
ENV PATH=/opt/kafka/bin:/usr/local/bin:/usr/bin:/bin KAFKA_HOME=/opt/kafka
WORKDIR /opt/kafka
HEALTHCHECK CMD ["/opt/kafka/kafka_readiness.sh"]
CMD ["/opt/kafka/kafka_run.sh"]

# Compose hands an anonymous volume on to the next container only if the new image declares it too.
FROM base AS default
COPY --from=shell-layer /layer /
COPY --from=default-layer /layer /
USER 1000:1000
ENV PATH=/usr/local/bin:/usr/bin:/bin KAVKA_SECOND_HOME=/home/appuser
VOLUME ["/var/lib/kafka/data", "/mnt/shared/config"]
ENTRYPOINT ["kavka-entrypoint"]
CMD ["kavka-start"]
