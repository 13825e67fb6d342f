# shellcheck shell=bash disable=SC2154
# Installs what the tests need. tests/run reads this file, and sets `target`. Tools go into that folder where possible.

# What the part `main` needs from the system, as PROGRAM=DEBIAN_PACKAGE. None of these packages is a service.
main_programs=(cc=build-essential curl=curl ssh=openssh-client sftp=openssh-client setpriv=util-linux chromium=chromium
    openssl=openssl sshpass=sshpass /usr/bin/python3=python3)

# Installs the packages of missing programs on Debian, after naming them. Elsewhere, it fails with the names of the programs.
install_main_programs() {
    local entry programs=() packages=()
    for entry in "${main_programs[@]}"; do
        command -v "${entry%=*}" >/dev/null && continue
        programs+=("${entry%=*}")
        packages+=("${entry#*=}")
    done

    # What runs on a node is tested with Debian's Python. The clients and linters use the one of .python-version.
    if ! python3 -c 'import sys; sys.exit(sys.version_info < (3, 15))' 2>/dev/null; then
        echo "error: the tests need Python 3.15 or later as python3" >&2
        exit 1
    fi
    [ "${#programs[@]}" -gt 0 ] || return 0

    if ! is_debian; then
        printf 'error: install the following, and run this again:\n' >&2
        printf '  %s\n' "${programs[@]}" >&2
        exit 1
    fi

    # Chromium needs some session bus. Debian's default for that would bring systemd along.
    [[ " ${packages[*]} " != *" chromium "* ]] || command -v dbus-daemon >/dev/null || packages+=(dbus-x11)
    mapfile -t packages < <(missing_packages ca-certificates "${packages[@]}" | sort -u)

    echo "These Debian packages are missing, and will be installed with apt-get as root: ${packages[*]}"
    require_root
    prepare "packages" install_packages "${packages[@]}"
}

is_debian() { grep -qx ID=debian /etc/os-release 2>/dev/null; }

missing_packages() {
    local package
    for package in "$@"; do
        dpkg-query -W -f '${Status}' "$package" 2>/dev/null | grep -q 'ok installed' || echo "$package"
    done
}

install_packages() {
    local missing
    mapfile -t missing < <(missing_packages "$@")
    [ "${#missing[@]}" -gt 0 ] || return 0

    tests/runner root apt-get update -qq &&
        tests/runner root env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}"
}

# Installs the server packages after the first argument, without starting or enabling the services that it names.
install_server() {
    local policy=/usr/sbin/policy-rc.d own_policy='' status=0 service disabled=()
    for service in $1; do
        [ -e "/etc/systemd/system/multi-user.target.wants/$service.service" ] ||
            compgen -G "/etc/rc2.d/S??$service" >/dev/null || disabled+=("$service")
    done
    if [ ! -e "$policy" ]; then
        own_policy=yes
        tests/runner root sh -c "printf '#!/bin/sh\nexit 101\n' >$policy && chmod 755 $policy"
    fi
    install_packages "${@:2}" || status=$?
    [ -z "$own_policy" ] || tests/runner root rm "$policy"
    for service in "${disabled[@]}"; do
        tests/runner root systemctl disable "$service" 2>/dev/null || true
    done
    return "$status"
}

install_rust() {
    curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh -s -- -y -q --no-modify-path --profile minimal -c rustfmt -c clippy
}

# Installs the packages of a requirements file, the second argument, in a Python environment, the first.
install_python_packages() {
    local venv="$1" wanted="$2"
    cmp -s "$wanted" "$venv/installed" && return 0
    rm -rf "$venv"
    python3 -m venv "$venv" && "$venv/bin/pip" install -q -r "$wanted" && cp "$wanted" "$venv/installed"
}

install_python_clients() { install_python_packages "$target/test-venv" tests/clients/requirements.txt; }

require_node() {
    node -e 'process.exit(parseInt(process.versions.node) < 26 ? 1 : 0)' 2>/dev/null && return 0
    echo "error: this needs Node.js 26 or later" >&2
    return 1
}

# axe checks the accessibility of web pages.
install_axe() {
    local wanted="axe-core@4.14.2" folder="$target/axe"
    [ "$(cat "$folder/installed" 2>/dev/null)" = "$wanted" ] && return 0
    require_node && rm -rf "$folder" && mkdir -p "$folder" &&
        (cd "$folder" && npm pack --silent "$wanted" && tar -xzf axe-core-*.tgz --strip-components=1 package/axe.min.js) &&
        echo "$wanted" >"$folder/installed"
}

# Installs the npm packages NAME@VERSION after the first argument in test-tools/FIRST.
install_npm_tool() {
    local folder="$target/test-tools/$1" wanted="${*:2}"
    require_node || return
    [ "$(cat "$folder/installed" 2>/dev/null)" = "$wanted" ] && return 0
    mkdir -p "$folder" && npm install --silent --no-audit --no-fund --ignore-scripts --prefix "$folder" "${@:2}" &&
        echo "$wanted" >"$folder/installed"
}

# Installs the conda-forge packages NAME=VERSION after the first argument in test-tools/FIRST.
install_conda_tool() {
    local folder="$target/test-tools/$1" wanted="${*:2}"
    [ "$(cat "$folder/installed" 2>/dev/null)" = "$wanted" ] && return 0
    RATTLER_CACHE_DIR="$target/test-tools/conda-cache" "$target/test-venv/bin/python" -B \
        tests/clients/conda_install.py "$folder" "${@:2}" && echo "$wanted" >"$folder/installed"
}

# Extracts the Debian packages after the first argument into test-tools/FIRST, for servers whose packages conflict.
extract_packages() {
    local folder="$target/test-tools/$1" wanted package
    wanted="${*:2} $(cat /etc/debian_version)"
    [ "$(cat "$folder/installed" 2>/dev/null)" = "$wanted" ] && return 0
    mkdir -p "$folder" && tests/runner root apt-get update -qq && (cd "$folder" && apt-get download -qq "${@:2}") || return
    for package in "$folder"/*.deb; do
        dpkg -x "$package" "$folder" && rm "$package" || return
    done
    echo "$wanted" >"$folder/installed"
}

install_main_tools() {
    install_python_clients && install_conda_tool minio minio-server=2025.01.20.14.49.07
}

install_lint_tools() {
    install_python_clients && install_conda_tool shellcheck shellcheck=0.11.0 &&
        install_python_packages "$target/test-tools/lint-python" tests/lint/requirements.txt &&
        install_npm_tool lint-node eslint@10.17.0 @eslint/js@10.0.1 globals@17.16.0 typescript@7.1.2
}

install_integration_tools() {
    install_packages cadaver diffutils gnupg haproxy iproute2 jq lftp libfaketime libnss-wrapper litmus ncftp \
        openssh-sftp-server gnupg1 libarchive-tools p7zip-full zip \
        default-jre-headless libbcpkix-java libjsch-java php-cli php-phpseclib3 ruby-net-sftp \
        binutils linux-perf oathtool pebble putty-tools rclone ssh-audit strace unzip wget xz-utils zstd &&
        install_server rsyslog rsyslog rsyslog-gnutls && install_server slapd slapd ldap-utils &&
        install_server freeradius freeradius && install_server "clamav-daemon clamav-freshclam" clamav-daemon && install_server ssh openssh-server &&
        install_server "samba-ad-dc smbd nmbd" samba smbclient &&
        install_packages libwrap0 && extract_packages vsftpd vsftpd && extract_packages pure-ftpd pure-ftpd &&
        extract_packages oscrypto python3-oscrypto &&
        install_axe && install_conda_tool garage-2.2 garage=2.2.0 &&
        install_npm_tool oidc-provider oidc-provider@9.17.0
}

# No registry has a binary of a supported Garage. The build takes about 17 CPU minutes.
install_garage() {
    local wanted=garage@2.5.0 folder="$target/test-tools/garage"
    [ "$(cat "$folder/installed" 2>/dev/null)" = "$wanted" ] && return 0
    rm -rf "$folder"
    env -u CARGO_TARGET_DIR CARGO_PROFILE_RELEASE_OPT_LEVEL=1 CARGO_PROFILE_RELEASE_LTO=off cargo install --locked "$wanted" \
        --no-default-features --features bundled-libs,metrics,lmdb,sqlite --root "$folder" && echo "$wanted" >"$folder/installed"
}

# Builds the previous release from the history, once for all checkouts, and links test-tools/previous-release to its folder.
install_previous_release() {
    # Release 0.1.0.
    local commit=ac7c148084fe702e88a9c98e75385bf3bb870f1b
    local folder="${XDG_CACHE_HOME:-$HOME/.cache}/argosy/$commit"
    if [ ! -e "$folder/argosy" ]; then
        git cat-file -e "$commit" || { echo "error: this needs the whole history; run 'git fetch --unshallow'" && return 1; }
        rm -rf "$folder/source" && mkdir -p "$folder/source" && git archive "$commit" | tar -xC "$folder/source" &&
            (cd "$folder/source" && cargo build --quiet --locked --target-dir "$folder/build") &&
            mv "$folder/build/debug/argosy" "$folder/argosy" && rm -rf "$folder/build" || return
    fi
    ln -sfn "$folder" "$target/test-tools/previous-release"
}

# Copies the libraries that the Java clients of tests/interop need into test-tools/java-clients.
install_java_clients() {
    local wanted=tests/interop/java/pom.xml folder="$target/test-tools/java-clients"
    { command -v javac && command -v mvn; } || install_packages default-jdk-headless maven || return
    cmp -s "$wanted" "$folder/installed" && return 0
    rm -rf "$folder"
    mvn --batch-mode --quiet --file "$wanted" -Dmaven.repo.local="$target/test-tools/maven-cache" -DoutputDirectory="$folder" \
        org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies && cp "$wanted" "$folder/installed"
}

# Installs a validator of OpenAPI documents, and the generators of docs/how-to/generated-clients.md, in test-tools/openapi.
install_openapi_tools() {
    local folder="$target/test-tools/openapi" python=(openapi-python-client==0.29.1 openapi-spec-validator==0.9.0)
    # The generator uses the compiler API that TypeScript 7 no longer has.
    local node=(@hey-api/openapi-ts@0.99.0 typescript@6.0.3 tsx@4.23.18 @types/node@26.6.13)
    [ "$(cat "$folder/installed" 2>/dev/null)" = "${python[*]} ${node[*]}" ] && return 0
    rm -rf "$folder"
    python3 -m venv "$folder" && "$folder/bin/pip" install -q "${python[@]}" &&
        npm install --silent --no-audit --no-fund --ignore-scripts --prefix "$folder" "${node[@]}" &&
        echo "${python[*]} ${node[*]}" >"$folder/installed"
}

install_full_tools() {
    install_packages python3-jinja2 && install_java_clients && install_conda_tool rclone rclone=1.73.3 &&
        install_packages mariadb-client-core mariadb-server-core && install_server postgresql postgresql &&
        install_server "samba-ad-dc smbd nmbd winbind" samba-ad-dc samba-ad-provision samba-vfs-modules &&
        install_server c-icap c-icap libc-icap-mod-virus-scan &&
        install_packages libhiredis0.14 libidn2-0 libmemcached11 libmemcachedutil2 libpcre2-posix3 &&
        extract_packages proftpd proftpd-core proftpd-mod-crypto &&
        install_packages davfs2 dbus-daemon filezilla firefox-esr fuse3 gvfs-backends libglib2.0-bin nftables prometheus sshfs xdotool xfsprogs xvfb &&
        install_packages apache2-bin microsocks python3-boto3 restic tinyproxy-bin && install_conda_tool seaweedfs seaweedfs=4.18 &&
        install_conda_tool vault vault=2.0.1 && install_openapi_tools &&
        install_server "glusterd glustereventsd nfs-server rpcbind" e2fsprogs glusterfs-server kmod nfs-kernel-server user-mode-linux &&
        install_packages adduser buildah crun lintian python3-yaml umoci && extract_packages busybox busybox-static &&
        install_packages debootstrap dpkg-dev systemd-container && install_npm_tool azurite azurite@3.38.0 &&
        tests/runner root tests/deployment/install-tools "$target/test-tools" &&
        install_server containerd containerd containernetworking-plugins rpm runc && install_conda_tool actionlint actionlint=1.7.12 &&
        install_conda_tool kubernetes kubernetes-{client,node,server}=1.34.3 kubernetes-helm=4.2.0 coredns=1.8.4 etcd=3.4.16 &&
        install_packages gcc-mingw-w64-x86-64-win32 wine wine64 &&
        rustup target add x86_64-pc-windows-gnu &&
        cargo build --quiet --locked --manifest-path tests/independent/Cargo.toml --target-dir "$target/independent"
}

# Installs the standard library for macOS, and Zig for the C code.
install_macos_tools() {
    local folder="$target/test-tools/zig" wanted=(cargo-zigbuild==0.24.1 ziglang==0.17.1)
    install_packages fuse3 iproute2 ntfs-3g && rustup target add aarch64-apple-darwin || return
    [ "$(cat "$folder/installed" 2>/dev/null)" = "${wanted[*]}" ] && return 0
    rm -rf "$folder"
    python3 -m venv "$folder" && "$folder/bin/pip" install -q "${wanted[@]}" && echo "${wanted[*]}" >"$folder/installed"
}

# Extracts a kernel for the virtual machines. Installing it would change what this machine boots.
install_guest_kernel() {
    local folder="$target/test-tools/kernel" package
    [ -e "$folder/vmlinuz" ] && return 0
    tests/runner root apt-get update -qq || return
    package="$(apt-cache depends linux-image-cloud-amd64 | awk '$1 == "Depends:" { print $2; exit }')"
    extract_packages kernel "$package" && /sbin/depmod --basedir "$folder" "${package#linux-image-}" &&
        ln -s "boot/vmlinuz-${package#linux-image-}" "$folder/vmlinuz"
}
