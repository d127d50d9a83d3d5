#!/bin/busybox sh
# The first process of a LANHost. The kernel's command line sets $name, $address, $disks (the prefix
# of their device names) and $with_systemd.
set -e
export PATH=/mnt:/usr/sbin:/usr/bin HOME=/root
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mountpoint -q /dev || mount -t devtmpfs devtmpfs /dev
mount -t tmpfs -o mode=755 tmpfs /run
mkdir -p /run/lock /run/sshd /dev/pts /dev/shm /var/lib/cluster/volumes
mount -r -t ext4 "${disks}b" /mnt
echo "$name" >/etc/hostname
hostname "$name"
if [ "$disks" = /dev/ubd ]; then
	mount --bind /mnt/modules /usr/lib/modules
	ip link set vec0 name eth0
	ip link set vec1 name eth1
fi

dmsetup --noudevsync create volumes --table "0 $(blockdev --getsz "${disks}c") linear ${disks}c 0"
dmsetup --noudevsync create spare --table "0 $(blockdev --getsz "${disks}d") linear ${disks}d 0"
mount -t ext4 -o noinit_itable /dev/dm-0 /var/lib/cluster/volumes

ip link set lo up
ip address add 192.0.2.2/30 dev eth1
ip link set eth1 up
{ cat /etc/ssh/serial_config; echo "ListenAddress 192.0.2.2"; echo "SetEnv PATH=$PATH"; } >/etc/ssh/sshd_config

if [ "$with_systemd" = true ]; then
	printf '[Match]\nName=eth0\n[Network]\nAddress=%s\nLinkLocalAddressing=no\nIPv6AcceptRA=no\n[Route]\nDestination=0.0.0.0/0\n' \
		"$address" >/etc/systemd/network/eth0.network
	rm -f /etc/systemd/system/serial-ssh.service
	ln -sf /usr/lib/systemd/system/ssh.service /etc/systemd/system/multi-user.target.wants
	if [ "$disks" = /dev/ubd ]; then # like QEMU's -no-reboot, as User-mode Linux would start again by itself
		mkdir -p /usr/lib/systemd/system-shutdown
		printf '#!/bin/busybox sh\nbusybox poweroff -f\n' >/usr/lib/systemd/system-shutdown/stay-off
		chmod +x /usr/lib/systemd/system-shutdown/stay-off
	fi
	exec /usr/lib/systemd/systemd
fi

mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount -t devpts devpts /dev/pts
mount --make-rshared /
ln -s /proc/self/fd /dev/fd
rm -f /etc/resolv.conf
echo "nameserver 127.0.0.1" >/etc/resolv.conf
ip address add "$address" dev eth0
ip link set eth0 up
ip route add default dev eth0
/usr/sbin/sshd
set +e
while :; do sleep 3600; done # the shell reaps orphans while it waits
