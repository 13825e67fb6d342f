# Packages the files in the folder %%{files_dir}. Use `packaging/release`, which provides them.
Name: argosy
Version: %{package_version}
Release: 1
Summary: Clustered managed file transfer server
License: MIT OR Apache-2.0
Requires(pre): shadow-utils
Recommends: ca-certificates

# The binary is packaged as it is.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none

%description
Argosy serves files over SFTP, SCP, FTP, FTPS, HTTP, HTTPS and WebDAV. Its
nodes replicate accounts and configuration with Raft, and need no database.

This package contains the server and its command-line interface. It does not
start or restart the server.

%install
cp -a %{files_dir}/. %{buildroot}

%pre
# Nodes that share a storage need the same UID and GID, so prefer a fixed number to the next free one.
getent group argosy >/dev/null || groupadd --system --gid 740 argosy || groupadd --system argosy
if ! getent passwd argosy >/dev/null; then
    set -- --system --gid argosy --home-dir /var/lib/argosy --no-create-home --shell /sbin/nologin argosy
    useradd --uid 740 "$@" || { useradd "$@" && echo "warning: the user argosy has UID $(id -u argosy); it must be the same on all nodes" >&2; }
fi

%post
[ -d /var/lib/argosy ] || install -d -o argosy -g argosy -m 700 /var/lib/argosy
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || :
    if systemctl --quiet is-active argosy.service; then
        echo "The node still runs the previous version. Drain and restart one node at a time:"
        echo "  argosy node drain && systemctl restart argosy && argosy node undrain"
    fi
fi
if [ "$1" = 1 ]; then
    echo "Create a node with 'argosy init' or 'argosy join', then run 'systemctl enable --now argosy'."
fi

%preun
# The data directory and the user stay: the directory may hold the last copy of the cluster's keys.
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then
    systemctl disable --now argosy.service argosy-gateway.service || :
fi

%files
%defattr(-,root,root,-)
/usr/bin/argosy
/usr/lib/systemd/system/*.service
/usr/share/argosy
/usr/share/bash-completion/completions/argosy
/usr/share/fish/vendor_completions.d/argosy.fish
/usr/share/zsh/site-functions/_argosy
/usr/share/man/man1/*
%doc /usr/share/doc/argosy
