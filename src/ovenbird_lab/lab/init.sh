# PID 1 of a lab node: mounts the node's private file systems, then reaps orphaned processes.
# Killing it makes the kernel kill every process of the node at once, which is how a node is powered off.
#
# Usage: init.sh HOSTNAME DIRECTORY [VISIBLE...]    (started by ovenbird_lab.lab.boot inside fresh namespaces)
#   DIRECTORY  the node's disk: etc/ (the differences from the host's /etc), var/lib/, var/log/
#   VISIBLE    paths below /run or /tmp that must stay visible in the node (Ovenbird's code may be there)
# It prints its host-side pid, waits for the line "go", and prints "ready" when the mounts are done. On end of file its
# parent has died, and it exits. It must only write below DIRECTORY and to the node's own mounts.
set -eu
umask 022
read -r pid _ < /proc/self/stat # this is still the host's /proc
echo "$pid"
read -r word || exit 1
[ "$word" = go ] || exit 1

hostname=$1 directory=$2
shift 2
mount='mount -n -c' # -n: /run, which holds the mount table, is replaced; -c: do not canonicalize paths
cd "$directory"     # relative paths still reach the node's disk after its parent directories are mounted over

# fresh TARGET MODE [VISIBLE...]: mount a new tmpfs on TARGET. It is staged first, to bind-mount the VISIBLE paths.
fresh() {
    target=$1 mode=$2
    shift 2
    $mount -t tmpfs -o "mode=$mode" "lab${target##*/}" stage
    for path in "$@"; do
        case $path in "$target"/*)
            mkdir -p "stage${path#"$target"}"
            $mount --bind "$path" "stage${path#"$target"}"
            ;;
        esac
    done
    $mount --move stage "$target"
}

echo "$hostname" > /proc/sys/kernel/hostname
$mount -t proc proc /proc
$mount -t sysfs sysfs /sys
$mount -t tmpfs -o mode=1777 labshm /dev/shm
fresh /tmp 1777 "$@"
fresh /run 755 "$@"
mkdir -p /run/lock
# The node stores only its differences from the host's /etc. If overlayfs is unavailable, copy /etc once.
if ! $mount -t overlay -o "lowerdir=/etc,upperdir=etc,workdir=etc.work" labetc /etc; then
    for path in /etc/* /etc/.[!.]*; do
        [ -e "etc/${path##*/}" ] || [ ! -e "$path" ] || cp -a "$path" etc/
    done
    $mount --bind etc /etc
fi
if [ -e volume.img ]; then # the node's own volume; if it cannot be mounted, the boot must fail
    $mount -t ext4 -o loop,discard volume.img var/lib # discard: deleted files free disk space on the host
    mkdir -p var/lib/ovn var/lib/openvswitch var/lib/ovenbird var/lib/misc
fi
for path in "$@"; do # the code may also be below /var/lib, which is about to be mounted over
    case $path in /var/lib/*)
        mkdir -p "var/lib${path#/var/lib}"
        $mount --bind "$path" "var/lib${path#/var/lib}"
        ;;
    esac
done
$mount --bind var/log /var/log
$mount --rbind var/lib /var/lib

cd /
echo ready
exec < /dev/null > /dev/null 2>&1
while :; do
    sleep infinity &
    wait $! || :
done
