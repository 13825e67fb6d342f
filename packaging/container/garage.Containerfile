# Garage for compose.yaml. Its own image has no shell, which garage-start needs. Garage is licensed under the AGPL.

ARG GARAGE=docker.io/dxflrs/garage:v2.5.0@sha256:677e5b758e4425a325b811c425c026bf35a4bf42f7ddbaa773de3f4fd779a5a5
ARG BASE=docker.io/library/busybox:1.37.0@sha256:bdf57e528e45e4433820e045b29b4597825a1c9e38353532d90a01445013f82e

FROM ${GARAGE} AS garage

FROM ${BASE}
COPY --from=garage /garage /usr/bin/garage
COPY --chmod=755 garage-start /usr/bin/
# A new volume takes the owner of the directory that it is mounted on.
RUN mkdir -p -m 700 /var/lib/garage /srv/garage /etc/argosy && chown 740:740 /var/lib/garage /srv/garage /etc/argosy
USER 740:740
ENV GARAGE_CONFIG_FILE=/var/lib/garage/garage.toml GARAGE_RPC_SECRET_FILE=/srv/garage/secret RUST_LOG=warn
ENTRYPOINT ["/usr/bin/garage-start"]
