# Runs `argosy demo` in a container, for Windows and as an alternative on macOS. See docs/getting-started/demo.md.
#
#   docker compose up                 builds and starts the demo, and prints its links
#   docker compose exec demo bash     opens a shell for the commands in commands.txt
#   docker compose down --volumes     deletes the cluster and its files

name: argosy-demo

services:
  demo:
    build:
      context: .
      dockerfile: packaging/container/demo.Containerfile
    init: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    stop_grace_period: 30s
    volumes:
      - demo:/demo
    # The printed links and passive FTP need the same port on both sides.
    ports:
      - 127.0.0.1:2022:2022
      - 127.0.0.1:2121:2121
      - 127.0.0.1:2990:2990
      - 127.0.0.1:8080:8080
      - 127.0.0.1:8443:8443
      - 127.0.0.1:8444:8444
      - 127.0.0.1:30000-30019:30000-30019

volumes:
  demo:
