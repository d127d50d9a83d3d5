# Reports how its container is confined. A user namespace needs no capability, so only seccomp
# can refuse it.
trap 'exit 42' TERM
echo "architecture: $(uname -m)"
echo "parent: $PPID"
grep Seccomp: /proc/self/status
unshare -U echo 'unshare: allowed' 2>&1

# An orphan stays in /proc as a zombie unless PID 1 reaps it.
orphan=$(sh -c 'sleep 1000 >/dev/null & echo $!')
kill "$orphan" || exit
while [ -e "/proc/$orphan" ]; do sleep 1; done
echo 'orphan reaped'

sleep 100000 &
wait
