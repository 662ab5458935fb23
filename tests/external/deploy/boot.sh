#!/bin/bash
# Makes the folder $1 the root, and becomes systemd. It runs as process 1 of new namespaces.
set -euo pipefail
mount --bind "$1" "$1"
cd "$1"

# The kernel is the host's, so only the settings of our own network may change.
mount -t proc proc proc
mount --bind proc/sys/net proc/sys/net
for path in proc/sys proc/sysrq-trigger; do
    if [ -e $path ]; then mount --rbind $path $path && mount -o remount,bind,ro $path; fi
done
mount -t sysfs -o ro sysfs sys

mount -t tmpfs -o mode=755 tmpfs run
mount -t tmpfs -o mode=755 tmpfs dev
cp -a /dev/{null,zero,full,random,urandom,tty} dev/
mount --mkdir -t tmpfs -o mode=1777 tmpfs dev/shm
mount --mkdir -t devpts -o newinstance,ptmxmode=666,gid=5 devpts dev/pts
ln -s pts/ptmx dev/ptmx

# The host's layout of cgroups, with our own group as the root of each hierarchy.
mount -t tmpfs -o mode=755 tmpfs sys/fs/cgroup
findmnt --raw --noheadings --types cgroup,cgroup2 --output TARGET,FSTYPE,FS-OPTIONS |
    while read -r target type options; do
        if [[ $target = /sys/fs/cgroup* ]]; then mount --mkdir -t "$type" -o "$options" cgroup ".$target"; fi
    done

pivot_root . mnt
hash -r
cd /
umount --lazy /mnt
mount --make-rshared /
exec env -i container=other /lib/systemd/systemd SYSTEMD_CGROUP_ENABLE_LEGACY_FORCE=1
