#!/bin/sh
# Process 1 of the guest. Never run it on the host.
[ $$ = 1 ] || exit 1
# The image has the released kubelet. A run that needs the current one brings it in /etc/bin.
export PATH=/etc/bin:/usr/bin GOGC=400 GODEBUG=asyncpreemptoff=1
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
ln -s /proc/self/fd/0 /dev/stdin # crun resizes through it
mount -t tmpfs run /run
mount -t cgroup2 cgroup /sys/fs/cgroup
mount -t debugfs debug /sys/kernel/debug
echo 20000000 >/sys/kernel/debug/sched/base_slice_ns # emulated context switches are slow
mount --make-rshared /
hostname localhost
echo '127.0.0.1 localhost' >/etc/hosts
: >/etc/resolv.conf
tr -d - </proc/sys/kernel/random/uuid >/etc/machine-id
ip link set lo up
ip link set eth0 up
ip addr add 10.0.2.15/24 dev eth0
ip route add default via 10.0.2.2
nc -ll -p 23 -e /bin/sh &

mkdir -p /etc/containerd /etc/cni/net.d
cat >/etc/cni/net.d/10-pods.conflist <<END
{"cniVersion": "0.3.1", "name": "pods", "plugins": [
  {"type": "ptp", "ipam": {"type": "host-local", "subnet": "10.244.0.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}
END
cat >/etc/containerd/config.toml <<END
version = 2
timeouts = {"io.containerd.timeout.task.state" = "60s", "io.containerd.timeout.shim.cleanup" = "60s"}
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/hog:1"
disable_apparmor = true
stats_collect_period = 600
cni = {bin_dir = "/opt/cni/bin"}
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
options = {BinaryName = "crun"}
END
containerd >/var/log/containerd.log 2>&1 &
until [ -S /run/containerd/containerd.sock ]; do sleep 1; done
for image in hog redis; do
	until ctr -n k8s.io images import /images/$image.tar; do sleep 1; done
done
# With an external cloud provider the kubelet keeps the address that the tests give the node.
while :; do
	kubelet --config /etc/kubelet.yaml --kubeconfig /etc/kubeconfig --cloud-provider external >>/var/log/kubelet.log 2>&1 &
	echo $! >/run/kubelet.pid
	wait $!
	sleep 2
done
