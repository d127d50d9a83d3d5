package e2e

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/internal/testhost"
)

var (
	dataSeed = flag.Uint64("data.seed", 0, "random seed of TestVolumeDataSurvivesFailures; 0 picks one")
	dataTime = flag.Duration("data.time", 40*time.Second, "how long TestVolumeDataSurvivesFailures runs; it performs at least every operation once and 20 updates")
)

// redisTest is a cluster that runs Redis on a volume, with a client that writes to it continuously.
type redisTest struct {
	*fleet.Fleet
	t       *testing.T
	rng     *rand.Rand
	program string // path of redis-server
	backups string // directory for backups
	release int

	location atomic.Pointer[volumeLocation]

	next  atomic.Int64 // the next number to write
	mu    sync.Mutex
	acked []int64 // acknowledged numbers, in order
}

// volumeLocation is where the volume currently is.
type volumeLocation struct {
	*fleet.Node        // the node that has the volume
	volume      string // its host path
}

// TestVolumeDataSurvivesFailures writes numbers to a Redis whose data is on a volume. Meanwhile
// Redis is updated, killed, drained and stopped, its agent and host fail, and the volume is backed
// up, restored and moved. No acknowledged write may be lost, and two processes must never use the
// data at once.
func TestVolumeDataSurvivesFailures(t *testing.T) {
	testhost.Slow(t)
	endToEnd(t)
	program, err := findRedis(t.TempDir())
	if err != nil {
		t.Skip(err)
	}
	seed := *dataSeed
	if seed == 0 {
		seed = rand.Uint64()
	}
	t.Logf("go test ./e2e -run ^TestVolumeDataSurvivesFailures$ -data.seed %d -data.time %v", seed, *dataTime)
	k := newRedisTest(t, program, rand.New(rand.NewPCG(seed, 2)))
	k.must(k.update(t.Context()))
	stop := k.startWriter(t.Context())
	defer stop()

	ops := k.operations()
	var order []int
	for i := range ops {
		order = append(order, i)
	}
	k.rng.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
	done := map[string]int{}
	for start := time.Now(); len(order) > 0 || k.release <= 20 || time.Since(start) < *dataTime; {
		op := ops[0] // an update
		if len(order) > 0 {
			op, order = ops[order[0]], order[1:]
		} else if time.Since(start) < *dataTime {
			op = ops[k.rng.IntN(len(ops))]
		}
		done[op.name]++
		at := time.Since(start)
		k.must(op.do(t.Context()))
		k.must(k.awaitAck(t.Context()))
		t.Logf("%v: %s, finished after %v; %d writes", at.Round(time.Millisecond), op.name, (time.Since(start) - at).Round(time.Millisecond), k.ackCount())
	}
	stop()
	k.verify()
	t.Logf("%d updates, %v: %d numbers written, none lost", k.release-1, done, k.ackCount())
}

// findRedis returns the path of a Redis server. Debian's redis-tools has the same binary as
// redis-check-rdb; it selects its behaviour by its name.
func findRedis(dir string) (string, error) {
	if program, err := exec.LookPath("redis-server"); err == nil {
		return program, nil
	}
	program, err := exec.LookPath("redis-check-rdb")
	if err != nil {
		return "", errors.New("there is no Redis: install Debian's package redis-tools")
	}
	server := filepath.Join(dir, "redis-server")
	return server, os.Symlink(program, server)
}

func newRedisTest(t *testing.T, program string, rng *rand.Rand) *redisTest {
	t.Helper()
	k := &redisTest{t: t, rng: rng, program: program, backups: t.TempDir()}
	k.Fleet = fleet.New(t, fleet.Config{Program: binaries.cluster})
	roles := map[string]fleet.Role{"s": fleet.Server, "a": fleet.Client, "b": fleet.Client}
	for name := range roles {
		if _, err := k.Node(name); err != nil {
			t.Fatal(err)
		}
	}
	k.must(k.Bootstrap(t.Context(), roles, "s"))
	k.must(allReady(t.Context(), k.Fleet))
	_, err := k.Named("s").CLI(t.Context(), "volume", "create", "-name", "redis", "-node", "a")
	k.must(err)
	k.must(k.locateVolume(t.Context(), "a"))
	return k
}

// locateVolume records the host path of the volume, which must be on the named node.
func (r *redisTest) locateVolume(ctx context.Context, node string) error {
	path, err := r.Named("s").CLI(ctx, "volume", "status", "-t", "{{.HostPath}}", "redis")
	if err != nil {
		return err
	}
	r.location.Store(&volumeLocation{r.Named(node), strings.TrimSpace(path)})
	return nil
}

// otherNode returns the client node that does not have the volume.
func (r *redisTest) otherNode() string {
	if r.volumeNode() == r.Named("a") {
		return "b"
	}
	return "a"
}

func (r *redisTest) volumeNode() *fleet.Node { return r.location.Load().Node }

func (r *redisTest) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// operation is something that happens to the database. After it returns nil, the database must
// respond again soon.
type operation struct {
	name string
	do   func(context.Context) error
}

func (r *redisTest) operations() []operation {
	fault := func(what string) func(context.Context) error {
		return func(ctx context.Context) error {
			if err := r.volumeNode().Crash(what); err != nil {
				return err
			}
			return r.restart(ctx)
		}
	}
	// during injects a fault during an update.
	during := func(fault func(context.Context) error) func(context.Context) error {
		return func(ctx context.Context) error {
			if err := r.submit(ctx, "-detach"); err != nil {
				return err
			}
			r.sleepRandom(1500)
			if err := fault(ctx); err != nil {
				return err
			}
			return r.awaitUpdate(ctx)
		}
	}
	off := func(ctx context.Context) error {
		if err := r.volumeNode().PowerOff(); err != nil {
			return err
		}
		r.sleepRandom(1000)
		return r.restart(ctx)
	}
	return []operation{
		{"update", r.update},
		{"agent killed", fault("agent")},
		{"supervisor killed", fault("supervisor")},
		{"supervisor and agent killed", fault("both")},
		{"machine off", off},
		{"Redis killed", r.killRedis},
		{"drained", r.drain},
		{"stopped", r.stop},
		{"moved", r.move(func(context.Context) error { return nil })},
		{"moved while the source agent is killed", r.move(func(context.Context) error { return r.volumeNode().Crash("agent") })},
		{"moved while the destination agent is killed", r.move(func(context.Context) error { return r.Named(r.otherNode()).Crash("agent") })},
		{"backed up while it is written to", r.backUp},
		{"restored on another node", r.restore},
		{"agent killed in an update", during(fault("agent"))},
		{"supervisor and agent killed in an update", during(fault("both"))},
		{"host powered off in an update", during(off)},
		{"Redis killed in an update", during(r.killRedis)},
	}
}

// sleepRandom waits for a random time of up to limit milliseconds.
func (r *redisTest) sleepRandom(limit int) {
	<-time.After(time.Duration(r.rng.IntN(limit)) * time.Millisecond)
}

// restart starts the agent again, unless its supervisor does.
func (r *redisTest) restart(ctx context.Context) error {
	if !r.volumeNode().Running() {
		r.sleepRandom(500)
		if err := r.volumeNode().Start(""); err != nil {
			return err
		}
	}
	return r.volumeNode().Ready(ctx)
}

// submit submits the next release.
func (r *redisTest) submit(ctx context.Context, flags ...string) error {
	job, err := filepath.Abs("testdata/machines/redis.hcl")
	if err != nil {
		return err
	}
	r.release++
	args := append([]string{"job", "run", "-var", "program=" + r.program, "-var", "release=" + strconv.Itoa(r.release)}, flags...)
	_, err = r.Named("s").CLI(ctx, append(args, job)...)
	return err
}

func (r *redisTest) update(ctx context.Context) error {
	if err := r.submit(ctx); err != nil {
		return err
	}
	return r.awaitUpdate(ctx)
}

// awaitUpdate waits until the latest release has started on the volume.
func (r *redisTest) awaitUpdate(ctx context.Context) error {
	return fleet.Wait(ctx, time.Minute, fmt.Sprintf("release %d", r.release), func(context.Context) error {
		starts, err := os.ReadFile(filepath.Join(r.location.Load().volume, "starts"))
		if err == nil && !strings.HasSuffix(string(starts), fmt.Sprintf(" %d\n", r.release)) {
			err = fmt.Errorf("started were %s", starts[max(0, len(starts)-200):])
		}
		return err
	})
}

// killRedis kills Redis if it is running.
func (r *redisTest) killRedis(context.Context) error {
	for _, pid := range r.volumeNode().TaskIDs("redis-server") {
		if process, err := os.FindProcess(pid); err == nil {
			_ = process.Kill()
		}
	}
	return nil
}

// drain drains the volume's node and makes it eligible again. The drain is forced, because the
// volume cannot move; the job is blocked meanwhile.
func (r *redisTest) drain(ctx context.Context) error {
	if _, err := r.volumeNode().CLI(ctx, "node", "drain", "-enable", "-force", "-self"); err != nil {
		return err
	}
	if n := r.Named(r.otherNode()).Tasks("redis-server"); n != 0 || r.volumeNode().Tasks("redis-server") != 0 {
		return errors.New("after the drain Redis runs")
	}
	_, err := r.volumeNode().CLI(ctx, "node", "drain", "-disable", "-self")
	return err
}

// stop purges the job and runs it again.
func (r *redisTest) stop(ctx context.Context) error {
	if _, err := r.Named("s").CLI(ctx, "job", "stop", "-purge", "redis"); err != nil {
		return err
	}
	return r.update(ctx)
}

// move returns an operation that moves the volume to the other node and injects a fault meanwhile.
func (r *redisTest) move(fault func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		to := r.otherNode()
		if _, err := r.Named("s").CLI(ctx, "volume", "move", "redis", "-to", to, "-detach"); err != nil {
			return err
		}
		r.sleepRandom(1500)
		if err := fault(ctx); err != nil {
			return err
		}
		if _, err := r.Named("s").CLI(ctx, "volume", "move", "redis", "-to", to); err != nil {
			return err
		}
		// If the move finished before the fault, nothing has yet waited for the agent that the next
		// operation needs.
		return errors.Join(allReady(ctx, r.Fleet), r.locateVolume(ctx, to), r.awaitUpdate(ctx))
	}
}

// backUp backs up the volume during writes, and checks that the backup has the last number that was
// acknowledged before it.
func (r *redisTest) backUp(ctx context.Context) error {
	if err := r.awaitAck(ctx); err != nil {
		return err
	}
	r.mu.Lock()
	last := r.acked[len(r.acked)-1]
	r.mu.Unlock()
	file := filepath.Join(r.backups, "living.tar")
	if _, err := r.Named("s").CLI(ctx, "volume", "backup", "redis", file); err != nil {
		return err
	}
	text, err := os.ReadFile(file)
	if err == nil && !strings.Contains(string(text), fmt.Sprintf("\r\n%d\r\n", last)) {
		err = fmt.Errorf("%d was acknowledged before the backup, which does not have it", last)
	}
	return err
}

// restore discards the volume and restores a backup on the other node.
func (r *redisTest) restore(ctx context.Context) error {
	to, s := r.otherNode(), r.Named("s")
	dir, err := os.MkdirTemp(r.backups, "") // backups of earlier volumes have the same name
	if err != nil {
		return err
	}
	for _, line := range [][]string{{"job", "stop", "-purge", "redis"}, {"volume", "backup", "redis", dir}, {"volume", "delete", "redis"}, {"volume", "restore", "-node", to, "redis", dir}} {
		if _, err := s.CLI(ctx, line...); err != nil {
			return err
		}
	}
	return errors.Join(r.locateVolume(ctx, to), r.update(ctx))
}

// startWriter appends consecutive numbers to a list until stop is called.
func (r *redisTest) startWriter(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var writing sync.WaitGroup
	writing.Go(func() {
		for ctx.Err() == nil {
			_ = r.writeOnOneConn(ctx) // an unacknowledged number is written again
			sleepCtx(ctx, 20*time.Millisecond)
		}
	})
	return func() { cancel(); writing.Wait() }
}

// writeOnOneConn writes over one connection until a request fails.
func (r *redisTest) writeOnOneConn(ctx context.Context) error {
	conn, err := r.dial(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	responses := bufio.NewReader(conn)
	for ctx.Err() == nil {
		n := r.next.Load()
		_ = conn.SetDeadline(time.Now().Add(2 * time.Second))
		response, err := redisCommand(conn, responses, "RPUSH numbers "+strconv.FormatInt(n, 10))
		if err != nil {
			return err
		}
		if !strings.HasPrefix(response, ":") {
			return errors.New(response) // Redis is still loading
		}
		r.mu.Lock()
		r.acked = append(r.acked, n)
		r.mu.Unlock()
		r.next.Add(1)
		sleepCtx(ctx, time.Millisecond)
	}
	return nil
}

func (r *redisTest) dial(ctx context.Context) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	return r.Named("s").DialContext(ctx, "tcp", net.JoinHostPort(r.volumeNode().Address().String(), "6379"))
}

// redisCommand sends a command and returns the first line of the reply.
func redisCommand(conn net.Conn, responses *bufio.Reader, command string) (string, error) {
	if _, err := fmt.Fprintf(conn, "%s\r\n", command); err != nil {
		return "", err
	}
	line, err := responses.ReadString('\n')
	return strings.TrimSpace(line), err
}

func (r *redisTest) ackCount() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.acked)
}

// awaitAck waits for the next acknowledged write, and checks that no process found the data locked.
func (r *redisTest) awaitAck(ctx context.Context) error {
	before := r.ackCount()
	err := fleet.Wait(ctx, time.Minute, "an answer of Redis", func(context.Context) error {
		if r.ackCount() == before {
			return errors.New("there is none")
		}
		return nil
	})
	if err != nil {
		allocs, _ := r.Named("s").CLI(ctx, "job", "allocs", "redis") // for the error message, if available
		status, _ := r.Named("s").CLI(ctx, "volume", "status", "redis")
		err = fmt.Errorf("%w\n%s\n%s", err, allocs, status)
	}
	if text, _ := os.ReadFile(filepath.Join(r.location.Load().volume, "intruders")); len(text) > 0 {
		err = errors.Join(err, fmt.Errorf("somebody else had the data when these began: %s", text))
	}
	return err
}

// verify checks that the list has every acknowledged number, in order. A number whose
// acknowledgement was lost may appear twice.
func (r *redisTest) verify() {
	conn, err := r.dial(r.t.Context())
	r.must(err)
	defer conn.Close()
	responses := bufio.NewReader(conn)
	header, err := redisCommand(conn, responses, "LRANGE numbers 0 -1")
	r.must(err)
	length, err := strconv.Atoi(strings.TrimPrefix(header, "*"))
	r.must(err)
	wanted := int64(0)
	for range length {
		_, err := responses.ReadString('\n') // its length
		r.must(err)
		line, err := responses.ReadString('\n')
		r.must(err)
		n, err := strconv.ParseInt(strings.TrimSpace(line), 10, 64)
		r.must(err)
		switch n {
		case wanted:
			wanted++
		case wanted - 1: // a retried write
		default:
			r.t.Fatalf("writes were lost: %d is followed by %d", wanted-1, n)
		}
	}
	if wanted < int64(r.ackCount()) {
		r.t.Fatalf("%d writes are stored, want all %d acknowledged ones", wanted, r.ackCount())
	}
}
