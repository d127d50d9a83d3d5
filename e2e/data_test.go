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
)

var (
	dataSeed = flag.Uint64("data.seed", 0, "of what TestDataStays does; 0: a new one")
	dataTime = flag.Duration("data.time", 40*time.Second, "how long TestDataStays goes on; it does each thing once and 20 updates at least")
)

// keeper is a Redis of a cluster, with the one machine that has its data, and somebody who writes to it all the time.
type keeper struct {
	*fleet.Fleet
	t       *testing.T
	dice    *rand.Rand
	program string // of Redis
	backups string // a folder
	release int

	place atomic.Pointer[place]

	next  atomic.Int64 // the number that is written next
	mu    sync.Mutex
	acked []int64 // numbers that were acknowledged, in order
}

// place is where the data is.
type place struct {
	*fleet.Node        // the machine with the volume
	volume      string // its folder
}

// TestDataStays writes numbers to a Redis whose data is on a volume, while it is updated, killed, drained and stopped, while what runs it is killed or
// loses its power, and while the volume is backed up, restored and moved. No number that was acknowledged is lost, and no two processes ever have the data.
func TestDataStays(t *testing.T) {
	endToEnd(t)
	program, err := redis(t.TempDir())
	if err != nil && os.Getenv("CLUSTER_FORBID_SKIP") == "" {
		t.Skip(err)
	}
	check(t, err)
	seed := *dataSeed
	if seed == 0 {
		seed = rand.Uint64()
	}
	t.Logf("go test ./e2e -run ^TestDataStays$ -data.seed %d -data.time %v", seed, *dataTime)
	k := newKeeper(t, program, rand.New(rand.NewPCG(seed, 2)))
	k.must(k.update(t.Context()))
	stop := k.write(t.Context())
	defer stop()

	deeds := k.deeds()
	var order []int
	for i := range deeds {
		order = append(order, i)
	}
	k.dice.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
	done := map[string]int{}
	for begun := time.Now(); len(order) > 0 || k.release <= 20 || time.Since(begun) < *dataTime; {
		deed := deeds[0] // an update
		if len(order) > 0 {
			deed, order = deeds[order[0]], order[1:]
		} else if time.Since(begun) < *dataTime {
			deed = deeds[k.dice.IntN(len(deeds))]
		}
		done[deed.name]++
		at := time.Since(begun)
		k.must(deed.do(t.Context()))
		k.must(k.answers(t.Context()))
		t.Logf("%v: %s, over after %v; %d numbers", at.Round(time.Millisecond), deed.name, (time.Since(begun) - at).Round(time.Millisecond), k.count())
	}
	stop()
	k.verify()
	t.Logf("%d updates, %v: %d numbers written, none lost", k.release-1, done, k.count())
}

// redis is a program that is a Redis server. Debian's redis-tools have it by the name of another one, for what it does follows from its name.
func redis(dir string) (string, error) {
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

func newKeeper(t *testing.T, program string, dice *rand.Rand) *keeper {
	t.Helper()
	k := &keeper{t: t, dice: dice, program: program, backups: t.TempDir()}
	k.Fleet = fleet.New(t, fleet.Config{Program: programs.cluster})
	roles := map[string]fleet.Role{"s": fleet.Server, "a": fleet.Client, "b": fleet.Client}
	for name := range roles {
		if _, err := k.Node(name); err != nil {
			t.Fatal(err)
		}
	}
	k.must(k.Begin(t.Context(), roles, "s"))
	k.must(allReady(t.Context(), k.Fleet))
	_, err := k.Named("s").CLI(t.Context(), "volume", "create", "-name", "redis", "-node", "a")
	k.must(err)
	k.must(k.locate(t.Context(), "a"))
	return k
}

// locate finds the volume, which is to be on that machine.
func (k *keeper) locate(ctx context.Context, node string) error {
	path, err := k.Named("s").CLI(ctx, "volume", "status", "-t", "{{.HostPath}}", "redis")
	if err != nil {
		return err
	}
	k.place.Store(&place{k.Named(node), strings.TrimSpace(path)})
	return nil
}

// other is the machine for tasks that does not have the data.
func (k *keeper) other() string {
	if k.home() == k.Named("a") {
		return "b"
	}
	return "a"
}

func (k *keeper) home() *fleet.Node { return k.place.Load().Node }

func (k *keeper) must(err error) {
	k.t.Helper()
	if err != nil {
		k.t.Fatal(err)
	}
}

// deed is something that happens to a database. When it returns nil the database answers soon.
type deed struct {
	name string
	do   func(context.Context) error
}

func (k *keeper) deeds() []deed {
	strike := func(what string) func(context.Context) error {
		return func(ctx context.Context) error {
			if err := k.home().Crash(what); err != nil {
				return err
			}
			return k.restart(ctx)
		}
	}
	// during does something while an update is under way.
	during := func(strike func(context.Context) error) func(context.Context) error {
		return func(ctx context.Context) error {
			if err := k.submit(ctx, "-detach"); err != nil {
				return err
			}
			k.linger(1500)
			if err := strike(ctx); err != nil {
				return err
			}
			return k.updated(ctx)
		}
	}
	off := func(ctx context.Context) error {
		if err := k.home().Off(); err != nil {
			return err
		}
		k.linger(1000)
		return k.restart(ctx)
	}
	return []deed{
		{"update", k.update},
		{"agent killed", strike("agent")},
		{"supervisor killed", strike("supervisor")},
		{"supervisor and agent killed", strike("both")},
		{"machine off", off},
		{"Redis killed", k.slay},
		{"drained", k.drain},
		{"stopped", k.stop},
		{"moved", k.move(func(context.Context) error { return nil })},
		{"moved while the agent that gives is killed", k.move(func(context.Context) error { return k.home().Crash("agent") })},
		{"moved while the agent that gets is killed", k.move(func(context.Context) error { return k.Named(k.other()).Crash("agent") })},
		{"backed up while it is written to", k.backUp},
		{"restored on another machine", k.restore},
		{"agent killed in an update", during(strike("agent"))},
		{"supervisor and agent killed in an update", during(strike("both"))},
		{"machine off in an update", during(off)},
		{"Redis killed in an update", during(k.slay)},
	}
}

// linger lets up to so many milliseconds pass.
func (k *keeper) linger(most int) { <-time.After(time.Duration(k.dice.IntN(most)) * time.Millisecond) }

// restart starts what was killed, if nobody else does.
func (k *keeper) restart(ctx context.Context) error {
	if !k.home().Running() {
		k.linger(500)
		if err := k.home().Start(""); err != nil {
			return err
		}
	}
	return k.home().Ready(ctx)
}

// submit runs the next release.
func (k *keeper) submit(ctx context.Context, flags ...string) error {
	job, err := filepath.Abs("testdata/machines/redis.hcl")
	if err != nil {
		return err
	}
	k.release++
	args := append([]string{"job", "run", "-var", "program=" + k.program, "-var", "release=" + strconv.Itoa(k.release)}, flags...)
	_, err = k.Named("s").CLI(ctx, append(args, job)...)
	return err
}

func (k *keeper) update(ctx context.Context) error {
	if err := k.submit(ctx); err != nil {
		return err
	}
	return k.updated(ctx)
}

// updated waits until the newest release has the data.
func (k *keeper) updated(ctx context.Context) error {
	return fleet.Wait(ctx, time.Minute, fmt.Sprintf("release %d", k.release), func(context.Context) error {
		starts, err := os.ReadFile(filepath.Join(k.place.Load().volume, "starts"))
		if err == nil && !strings.HasSuffix(string(starts), fmt.Sprintf(" %d\n", k.release)) {
			err = fmt.Errorf("started were %s", starts[max(0, len(starts)-200):])
		}
		return err
	})
}

// slay kills Redis, if it is there at the moment.
func (k *keeper) slay(context.Context) error {
	for _, pid := range k.home().TaskIDs("redis-server") {
		if process, err := os.FindProcess(pid); err == nil {
			_ = process.Kill()
		}
	}
	return nil
}

// drain empties the machine, and takes it back. By force, as the data is nowhere else: the job waits meanwhile.
func (k *keeper) drain(ctx context.Context) error {
	if _, err := k.home().CLI(ctx, "node", "drain", "-enable", "-force", "-self"); err != nil {
		return err
	}
	if n := k.Named(k.other()).Tasks("redis-server"); n != 0 || k.home().Tasks("redis-server") != 0 {
		return errors.New("after the drain Redis runs")
	}
	_, err := k.home().CLI(ctx, "node", "drain", "-disable", "-self")
	return err
}

// stop ends the job, and runs it again.
func (k *keeper) stop(ctx context.Context) error {
	if _, err := k.Named("s").CLI(ctx, "job", "stop", "-purge", "redis"); err != nil {
		return err
	}
	return k.update(ctx)
}

// move takes the volume to the other machine, while something happens.
func (k *keeper) move(strike func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		to := k.other()
		if _, err := k.Named("s").CLI(ctx, "volume", "move", "redis", "-to", to, "-detach"); err != nil {
			return err
		}
		k.linger(1500)
		if err := strike(ctx); err != nil {
			return err
		}
		if _, err := k.Named("s").CLI(ctx, "volume", "move", "redis", "-to", to); err != nil {
			return err
		}
		// It may have been over before the strike, and then nothing has waited for the agent that the next deed needs.
		return errors.Join(allReady(ctx, k.Fleet), k.locate(ctx, to), k.updated(ctx))
	}
}

// backUp backs the volume up while it is written to, and wants the last number that was acknowledged before to be in the backup.
func (k *keeper) backUp(ctx context.Context) error {
	if err := k.answers(ctx); err != nil {
		return err
	}
	k.mu.Lock()
	last := k.acked[len(k.acked)-1]
	k.mu.Unlock()
	file := filepath.Join(k.backups, "living.tar")
	if _, err := k.Named("s").CLI(ctx, "volume", "backup", "redis", file); err != nil {
		return err
	}
	text, err := os.ReadFile(file)
	if err == nil && !strings.Contains(string(text), fmt.Sprintf("\r\n%d\r\n", last)) {
		err = fmt.Errorf("%d was acknowledged before the backup, which does not have it", last)
	}
	return err
}

// restore loses the volume, and goes on with a backup on the other machine.
func (k *keeper) restore(ctx context.Context) error {
	to, s := k.other(), k.Named("s")
	folder, err := os.MkdirTemp(k.backups, "") // those of the volumes that were lost before are of the same name
	if err != nil {
		return err
	}
	for _, line := range [][]string{{"job", "stop", "-purge", "redis"}, {"volume", "backup", "redis", folder}, {"volume", "delete", "redis"}, {"volume", "restore", "-node", to, "redis", folder}} {
		if _, err := s.CLI(ctx, line...); err != nil {
			return err
		}
	}
	return errors.Join(k.locate(ctx, to), k.update(ctx))
}

// write appends one number after the other to a list, until stop is called.
func (k *keeper) write(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var writing sync.WaitGroup
	writing.Go(func() {
		for ctx.Err() == nil {
			_ = k.session(ctx) // whoever gets no answer writes the number again
			each(ctx, 20*time.Millisecond)
		}
	})
	return func() { cancel(); writing.Wait() }
}

// session writes by one connection, as long as it is answered.
func (k *keeper) session(ctx context.Context) error {
	conn, err := k.dial(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	answers := bufio.NewReader(conn)
	for ctx.Err() == nil {
		n := k.next.Load()
		_ = conn.SetDeadline(time.Now().Add(2 * time.Second))
		answer, err := ask(conn, answers, "RPUSH numbers "+strconv.FormatInt(n, 10))
		if err != nil {
			return err
		}
		if !strings.HasPrefix(answer, ":") {
			return errors.New(answer) // it is still loading
		}
		k.mu.Lock()
		k.acked = append(k.acked, n)
		k.mu.Unlock()
		k.next.Add(1)
		each(ctx, time.Millisecond)
	}
	return nil
}

func (k *keeper) dial(ctx context.Context) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	return k.Named("s").DialContext(ctx, "tcp", net.JoinHostPort(k.home().Address().String(), "6379"))
}

// ask sends Redis a command, and returns the first line of its answer.
func ask(conn net.Conn, answers *bufio.Reader, command string) (string, error) {
	if _, err := fmt.Fprintf(conn, "%s\r\n", command); err != nil {
		return "", err
	}
	line, err := answers.ReadString('\n')
	return strings.TrimSpace(line), err
}

func (k *keeper) count() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return len(k.acked)
}

// answers waits until another number is acknowledged, and wants nobody to have found the data taken.
func (k *keeper) answers(ctx context.Context) error {
	before := k.count()
	err := fleet.Wait(ctx, time.Minute, "an answer of Redis", func(context.Context) error {
		if k.count() == before {
			return errors.New("there is none")
		}
		return nil
	})
	if err != nil {
		allocs, _ := k.Named("s").CLI(ctx, "job", "allocs", "redis") // which say more, if they are there
		status, _ := k.Named("s").CLI(ctx, "volume", "status", "redis")
		err = fmt.Errorf("%w\n%s\n%s", err, allocs, status)
	}
	if text, _ := os.ReadFile(filepath.Join(k.place.Load().volume, "intruders")); len(text) > 0 {
		err = errors.Join(err, fmt.Errorf("somebody else had the data when these began: %s", text))
	}
	return err
}

// verify wants every number that was acknowledged, in order. One whose acknowledgement was lost may be there twice.
func (k *keeper) verify() {
	conn, err := k.dial(k.t.Context())
	k.must(err)
	defer conn.Close()
	answers := bufio.NewReader(conn)
	header, err := ask(conn, answers, "LRANGE numbers 0 -1")
	k.must(err)
	length, err := strconv.Atoi(strings.TrimPrefix(header, "*"))
	k.must(err)
	wanted := int64(0)
	for range length {
		_, err := answers.ReadString('\n') // its length
		k.must(err)
		line, err := answers.ReadString('\n')
		k.must(err)
		n, err := strconv.ParseInt(strings.TrimSpace(line), 10, 64)
		k.must(err)
		switch n {
		case wanted:
			wanted++
		case wanted - 1: // written again
		default:
			k.t.Fatalf("after %d comes %d: numbers are lost", wanted-1, n)
		}
	}
	if wanted < int64(k.count()) {
		k.t.Fatalf("there are %d numbers, and %d were acknowledged", wanted, k.count())
	}
}
