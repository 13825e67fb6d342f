#!/bin/busybox sh
# Init script of a VM in the power-cut tests. Mounts the disk, creates a node on first boot, and runs it.
# The kernel passes NODE, ADDRESS, VERB, TOKEN and EAGER from its command line as environment variables.
/bin/busybox --install -s /bin
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
for module in $(cat /modules/order); do
    insmod "/modules/$module"
done
ip link set lo up
ip address add "$ADDRESS/24" dev eth0
ip link set eth0 up
# With eager writeback, unsynced data reaches the disk quickly, so a power cut leaves torn writes. Otherwise the data
# stays in the page cache and is lost.
if [ "$EAGER" = 1 ]; then
    echo 20 >/proc/sys/vm/dirty_expire_centisecs
    echo 20 >/proc/sys/vm/dirty_writeback_centisecs
fi
echo "GUEST up after $(cut -d ' ' -f 1 /proc/uptime) s"
if ! mount -t ext4 /dev/vda /disk; then
    echo "GUEST cannot mount its disk"
    sleep 1000000
fi
if [ ! -f /disk/node/argosy.toml ]; then
    set -- --data /disk/node --name "$NODE" --peer "$ADDRESS:7401" --service-address "$ADDRESS" --admin "$ADDRESS:7443"
    if [ "$VERB" = join ]; then
        echo "$TOKEN" | argosy join "$@" --token-stdin
    else
        argosy init "$@" --sftp-port 7422
    fi
    mkdir -p /disk/files
    # Flush the one-time setup to disk so that a power cut cannot affect it.
    sync
    echo "GUEST authority"
    cat /disk/node/cluster/ca.crt
    echo "GUEST made"
fi
argosy serve --data /disk/node
echo "GUEST node ended with $?"
sleep 1000000
