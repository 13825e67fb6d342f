# The image for compose.yaml in the root of the repository. It is not for production; see Containerfile.

# The base must provide Rust, a C compiler, Python, curl and the OpenSSH client. The tag selects x86-64 or ARM64.
ARG BASE=docker.io/library/rust:1.100.1-bookworm

FROM ${BASE} AS build
WORKDIR /source
COPY . .
# The `dev` profile builds fastest. With the caches, an interrupted build continues.
RUN --mount=type=cache,target=/source/target --mount=type=cache,target=/usr/local/cargo/registry \
    cargo build --locked --bin argosy && cp target/debug/argosy /argosy

FROM ${BASE}
# A new volume takes the owner of the directory that it is mounted on.
RUN useradd --create-home demo && install -d -o demo -g demo -m 700 /demo
COPY --from=build /argosy /usr/bin/argosy
COPY --chmod=755 packaging/container/demo-start /usr/bin/
USER demo
WORKDIR /demo
CMD ["python3", "/usr/bin/demo-start"]
