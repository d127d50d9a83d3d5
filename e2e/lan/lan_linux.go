package lan

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"
)

// IPv4 and IPv6 are the default networks of a LAN.
var (
	IPv4 = netip.MustParsePrefix("10.77.0.0/24")
	IPv6 = netip.MustParsePrefix("fd77::/64")
)

// Config configures a LAN.
type Config struct {
	Networks []netip.Prefix // every host has an address in each; default: IPv4 and IPv6
	Seed     uint64         // for packet loss
}

// LAN is a switch and its hosts. It is safe for concurrent use.
type LAN struct {
	networks []netip.Prefix
	seed     uint64
	dir      string // where the namespaces are mounted
	delays   *delayQueue
	stop     context.CancelFunc
	running  sync.WaitGroup

	conditions atomic.Pointer[conditions]
	machines   atomic.Pointer[[]*Machine]

	mu       sync.Mutex // serializes updates of conditions and machines
	numbered int        // host numbers assigned so far
}

// T is the part of testing.T that a LAN uses.
type T interface {
	Helper()
	Skipf(format string, args ...any)
	Fatalf(format string, args ...any)
	Errorf(format string, args ...any)
	Cleanup(func())
}

// New opens a LAN and closes it when the test ends. It skips the test with -short, or if hosts
// cannot be created.
func New(t T, c Config) *LAN {
	t.Helper()
	if testing.Testing() && testing.Short() {
		t.Skipf("needs root")
	}
	if err := Missing(); err != nil {
		t.Skipf("cannot create test hosts: %v", err)
	}
	l, err := Open(c)
	if err != nil {
		t.Fatalf("%v", err)
	}
	t.Cleanup(func() {
		if err := l.Close(); err != nil {
			t.Errorf("close LAN: %v", err)
		}
	})
	return l
}

// Missing returns why hosts cannot be created here, or nil.
func Missing() error {
	if os.Geteuid() != 0 {
		return errors.New("creating network namespaces needs root")
	}
	for _, program := range []string{"ip", "nsenter"} {
		if _, err := exec.LookPath(program); err != nil {
			return fmt.Errorf("binary %s not found", program)
		}
	}
	const tun = "/dev/net/tun"
	if _, err := os.Stat(tun); errors.Is(err, os.ErrNotExist) { // containers lack it
		err := errors.Join(os.MkdirAll(filepath.Dir(tun), 0o755), unix.Mknod(tun, unix.S_IFCHR|0o600, int(unix.Mkdev(10, 200))))
		if err != nil {
			return fmt.Errorf("create %s: %w", tun, err)
		}
	}
	file, err := os.OpenFile(tun, os.O_RDWR, 0)
	if err != nil {
		return err // includes the file name
	}
	file.Close()
	return onLockedThread(func() error { return unix.Unshare(unix.CLONE_NEWNET) })
}

// baseDir holds the directories of all LANs.
const baseDir = "/run/cluster-lan"

// opened counts the LANs of this process.
var opened atomic.Int64

// Open creates a LAN without hosts.
func Open(c Config) (*LAN, error) {
	if len(c.Networks) == 0 {
		c.Networks = []netip.Prefix{IPv4, IPv6}
	}
	if _, err := hostNamespace(); err != nil {
		return nil, fmt.Errorf("open LAN: %w", err)
	}
	if err := removeAbandoned(); err != nil {
		return nil, fmt.Errorf("clean up earlier LANs: %w", err)
	}
	l := &LAN{networks: c.Networks, seed: c.Seed, delays: newDelayQueue()}
	l.conditions.Store(&conditions{})
	l.machines.Store(&[]*Machine{})
	l.dir = filepath.Join(baseDir, fmt.Sprintf("%s-%d", processKey(os.Getpid()), opened.Add(1)))
	if err := os.MkdirAll(l.dir, 0o755); err != nil {
		return nil, fmt.Errorf("open LAN: %w", err)
	}
	ctx, stop := context.WithCancel(context.Background())
	l.stop = stop
	l.running.Go(func() { l.delays.run(ctx) })
	return l, nil
}

// Close kills the hosts' processes and removes the hosts.
func (l *LAN) Close() error {
	var errs []error
	for _, m := range l.all() {
		errs = append(errs, m.Kill())
	}
	l.stop()
	l.running.Wait()
	return errors.Join(append(errs, os.Remove(l.dir))...)
}

// all returns the hosts, on or off.
func (l *LAN) all() []*Machine { return *l.machines.Load() }

// allocateAddresses returns an unused host number and its addresses.
func (l *LAN) allocateAddresses() (int, []netip.Prefix, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.numbered++
	var own []netip.Prefix
	for _, network := range l.networks {
		address := network.Masked().Addr()
		for range l.numbered {
			address = address.Next()
		}
		if !network.Contains(address) {
			return 0, nil, fmt.Errorf("network %s is full", network)
		}
		own = append(own, netip.PrefixFrom(address, network.Bits()))
	}
	return l.numbered, own, nil
}

// Set sets the condition of the link from one host to another. The hosts' own conditions apply too.
func (l *LAN) Set(from, to *Machine, c Condition) {
	l.change(func(all *conditions) { all.between[link{from, to}] = c })
}

// Heal removes all conditions.
func (l *LAN) Heal() { l.conditions.Store(&conditions{}) }

// change replaces the conditions with a modified copy.
func (l *LAN) change(f func(*conditions)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	old := l.conditions.Load()
	c := &conditions{out: map[*Machine]Condition{}, in: map[*Machine]Condition{}, between: map[link]Condition{}}
	maps.Copy(c.out, old.out)
	maps.Copy(c.in, old.in)
	maps.Copy(c.between, old.between)
	f(c)
	l.conditions.Store(c)
}

// processKey identifies a process by its PID and start time. It returns "" if the process is gone.
func processKey(pid int) string {
	fields := stat(pid)
	if len(fields) < 20 || fields[0] == "Z" {
		return ""
	}
	return fmt.Sprintf("%d-%s", pid, fields[19])
}

// removeAbandoned removes the LANs of exited processes, and kills what still runs in them.
func removeAbandoned() error {
	entries, err := os.ReadDir(baseDir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	errs := []error{err}
	for _, entry := range entries {
		first, _, _ := strings.Cut(entry.Name(), "-")
		pid, err := strconv.Atoi(first)
		if alive := processKey(pid); err != nil || alive != "" && strings.HasPrefix(entry.Name(), alive+"-") {
			continue
		}
		dir := filepath.Join(baseDir, entry.Name())
		left, err := os.ReadDir(dir)
		if err != nil {
			continue // another process is removing it
		}
		for _, file := range left {
			errs = append(errs, removeNamespace(filepath.Join(dir, file.Name())))
		}
		if err := os.Remove(dir); !errors.Is(err, os.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(slices.DeleteFunc(errs, func(err error) bool { return err == nil })...)
}
