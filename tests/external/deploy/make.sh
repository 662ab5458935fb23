#!/bin/bash
# Fetches all that the machine needs into the current folder, which must have constraints.txt and needs.txt.
# It runs in mount and pid namespaces of its own. Nothing else uses the network.
set -euo pipefail
export DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8

debootstrap --variant=minbase --include=ca-certificates,netbase,tzdata trixie disk
rm disk/var/cache/apt/archives/*.deb
# Debian 13 has only Python 3.13.
micromamba create --quiet --yes --override-channels --channel conda-forge --always-copy \
    --prefix "$PWD/disk/opt/python" --relocate-prefix /opt/python python=3.14
ln -s /opt/python/bin/python3.14 disk/usr/bin/

# The machine reaches no registry, so this stands in for the image python:3.14-slim.
cp -a disk base
chroot base python3.14 -m venv /usr/local
cp constraints.txt needs.txt base/tmp/
cp -L /etc/ssl/certs/ca-certificates.crt base/etc/ssl/certs/ # pip trusts what the host trusts
chroot base /usr/local/bin/pip download --quiet --no-cache-dir --dest /wheels \
    --constraint /tmp/constraints.txt --requirement /tmp/needs.txt
cp -a base/wheels disk/
printf '[global]\nno-index = true\nfind-links = /wheels\n' | tee base/etc/pip.conf >disk/etc/pip.conf
rm -r base/tmp/* base/var/lib/apt/lists
tar -C base -cf disk/root/python-image.tar .
rm -r base

printf '#!/bin/sh\nexit 101\n' | install /dev/stdin disk/usr/sbin/policy-rc.d # packages start no service
mount -t proc -o ro proc disk/proc
chroot disk sh -ec '
    apt-get update
    apt-get install --yes --no-install-recommends -o Dpkg::Options::=--force-unsafe-io \
        systemd systemd-sysv dbus sudo curl iptables docker.io docker-cli docker-buildx docker-compose
    apt-get clean
    # These would use the network, a terminal or the kernel of the host.
    systemctl mask apt-daily.timer apt-daily-upgrade.timer fstrim.timer console-getty.service \
        getty-static.service getty@tty1.service systemd-sysctl.service systemd-binfmt.service modprobe@.service
    echo machine >/etc/hostname
    echo "127.0.0.1 localhost machine" >/etc/hosts
    echo "nameserver 127.0.0.1" >/etc/resolv.conf
    mkdir -p /etc/docker
    echo "{\"dns\": [\"127.0.0.1\"]}" >/etc/docker/daemon.json'
