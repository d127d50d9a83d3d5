# Runs in the guest, whose disk has only /bin/cluster and this directory with BusyBox.
set -eu
cd /app
./busybox --install -s /bin
mkdir /etc /root
echo 'root:x:0:0::/root:/bin/sh' >/etc/passwd
echo '127.0.0.1 localhost' >/etc/hosts
touch /etc/resolv.conf

# expect REGEXP: checks the output of the last command that "eventually" ran.
expect() { grep -E "$1" /tmp/output || { echo "no match for '$1' in:"; cat /tmp/output; exit 1; }; }

# eventually REGEXP COMMAND…: repeats the command until its output matches, for up to five minutes.
eventually() {
	pattern=$1 deadline=$(($(date +%s) + 300))
	shift
	while [ "$(date +%s)" -lt $deadline ]; do
		"$@" >/tmp/output 2>&1 || :
		if grep -qE "$pattern" /tmp/output; then break; fi
		sleep 1
	done
	expect "$pattern"
}

cluster agent -dev -config agent.hcl &
eventually ' ready' cluster node status
cluster image build -t probe:1 .
cluster compose up -d

echo '== The default seccomp profile refuses a system call, and the init reaps orphans.'
eventually 'orphan reaped' cluster compose logs confined
expect 'architecture: aarch64$'
expect 'parent: 1$'
expect 'Seccomp:.2$'
expect 'unshare.*Operation not permitted'

echo '== Control: a container without seccomp and without an init.'
eventually 'unshare' cluster compose logs control
expect 'parent: 0$'
expect 'unshare: allowed'

echo '== The profile also applies to exec.'
eventually 'unshare.*Operation not permitted' cluster compose exec -T confined unshare -U true

echo '== The init forwards a signal, and returns the exit code.'
cluster compose exec -T confined kill -TERM 1 || : # the container can exit before the command does
eventually 'confined.*exited \(42\)' cluster compose ps -a
