package upgrade

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/web"
)

// Config configures an [Upgrader].
type Config struct {
	Version       string          // of the running binary
	StateFile     string          // records the latest upgrade
	Address       string          // URL of this agent's API, for the health check after the upgrade
	SupervisorPID int             // 0 if there is no supervisor, which rules out upgrades
	Drivers       []driver.Plugin // custom drivers, which a new binary must also have
	Dev           bool            // the agent runs with -dev, which rules out upgrades
}

// Upgrader replaces the program of this node by one that comes over the API, for `cluster upgrade`.
//
// The new program lies beside the one in use until it is whole and has said its version. Then the two change places, the
// supervisor executes the new one in place (tasks keep their processes), and a process of the program of before watches from
// outside whether the node comes up: whatever the new one does wrong, crash at its first line included, it cannot prevent that.
type Upgrader struct {
	path       string   // of the program
	version    string   // of the program that runs
	file       string   // upgrade.json, what became of the newest attempt
	address    string   // of this agent's API
	supervisor int      // PID; told to, it executes path
	drivers    []string // that the program has beside those of every node
	why        string   // why the program is not replaced here, "" if it may be

	mu      sync.Mutex
	running string // digest of the program that runs, once somebody asked
}

const (
	// largestProgram is what a node takes.
	largestProgram = 256 << 20
	// upgradePatience is how long a node may take to come up with another program.
	upgradePatience = time.Minute
	// versionPatience is how long a program may take to say its version.
	versionPatience = 10 * time.Second
)

// attempt is upgrade.json: what the watcher needs to know, and what it found.
type attempt struct {
	api.ProgramChange
	Program    string // path
	Before     string // path of a copy of the program of before; gone when the attempt is over
	Address    string // of the agent's API
	Agent      int    // PID of the agent, which may execute the new program in place
	Inode      uint64 // of the program that it ran before
	Supervisor int    // PID
	Patience   time.Duration
}

// watched reports whether somebody may still watch the attempt. Nobody does after a machine went down in the middle of it.
func (a attempt) watched(now time.Time) bool { return now.Sub(a.At) < a.Patience+versionPatience }

// settled is the attempt with what became of it if nobody was left to say so: the program that runs tells.
func (a attempt) settled(running string, now time.Time) attempt {
	switch {
	case a.State != api.ProgramTried || a.watched(now):
	case running == a.SHA256:
		a.State = api.ProgramKept
	default:
		a.State, a.Why = api.ProgramBack, "the host went down during the upgrade"
	}
	return a
}

// New prepares for another program of the node whose API answers at address.
func New(c Config) *Upgrader {
	n := &Upgrader{version: c.Version, file: c.StateFile, address: c.Address, supervisor: c.SupervisorPID}
	for _, d := range c.Drivers {
		n.drivers = append(n.drivers, d.Name)
	}
	path, err := os.Executable()
	n.path = strings.TrimSuffix(path, " (deleted)") // which the kernel says once another file has its name
	switch {
	case c.Dev:
		n.why = "it was started with -dev, so its tasks stop when it exits"
	case n.supervisor == 0 || err != nil:
		n.why = "its binary cannot be replaced"
	}
	return n
}

// Register adds the upgrade routes. The caller of mux is responsible for authorization.
func (n *Upgrader) Register(mux *http.ServeMux) {
	answer := func(do func(*http.Request) (any, error)) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			value, err := do(r)
			if err != nil {
				web.Refuse(w, err)
				return
			}
			w.Header().Set("Content-Type", "application/json")
			json.NewEncoder(w).Encode(value) // the caller has gone if this fails
		}
	}
	mux.HandleFunc("GET "+api.ProgramRead.Path, answer(func(*http.Request) (any, error) { return n.read() }))
	mux.HandleFunc("PUT "+api.ProgramWrite.Path, answer(n.write))
	mux.HandleFunc("PUT "+api.ProgramInstall.Path, answer(n.install))
}

// read is what this node runs.
func (n *Upgrader) read() (*api.Program, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.running == "" {
		digest, err := digestOf("/proc/self/exe")
		if err != nil {
			return nil, fmt.Errorf("read the running binary: %w", err)
		}
		n.running = digest
	}
	program := &api.Program{Version: n.version, OS: runtime.GOOS, Arch: runtime.GOARCH, Path: n.path, SHA256: n.running, Refusal: n.refusal()}
	if last, err := readAttempt(n.file); err == nil {
		last = last.settled(n.running, time.Now())
		program.Last = &last.ProgramChange
	}
	return program, nil
}

// refusal is why the program cannot be replaced, "" if it can.
func (n *Upgrader) refusal() string {
	if n.why != "" {
		return n.why
	}
	probe, err := os.CreateTemp(filepath.Dir(n.path), ".cluster-*")
	if err != nil {
		return fmt.Sprintf("its agent cannot write to the directory of %s: %v", n.path, errors.Unwrap(err))
	}
	probe.Close()
	os.Remove(probe.Name())
	return ""
}

// coming is where a new program lies until it is whole.
func (n *Upgrader) coming() string { return n.path + ".new" }

// write takes a part of a program.
func (n *Upgrader) write(r *http.Request) (any, error) {
	offset, err := strconv.ParseInt(r.URL.Query().Get("offset"), 10, 64)
	if err != nil || offset < 0 || offset > largestProgram {
		return nil, cluster.Errorf(cluster.CodeInvalid, "upload binary: ?offset must be a position in a file of at most %d MB", largestProgram>>20)
	}
	part, err := io.ReadAll(io.LimitReader(r.Body, api.MaxBody+1))
	if err != nil || len(part) > api.MaxBody {
		return nil, cluster.Errorf(cluster.CodeTooLarge, "upload binary: send it in chunks of at most %d MB", api.MaxBody>>20)
	}
	n.mu.Lock() // not before: a part whose sender is lost would hold up the next
	defer n.mu.Unlock()
	if why := n.refusal(); why != "" {
		return nil, cluster.Errorf(cluster.CodeRejected, "upload binary: %s", why)
	}
	here := int64(0)
	if about, err := os.Stat(n.coming()); err == nil {
		here = about.Size()
	}
	if here < offset {
		return nil, cluster.Errorf(cluster.CodeConflict, "upload binary: %d bytes were received, but this chunk starts at %d: restart the upload", here, offset)
	}
	f, err := os.OpenFile(n.coming(), os.O_CREATE|os.O_RDWR, 0o700)
	if err == nil {
		err = errors.Join(putPart(f, part, offset), f.Close())
	}
	if err != nil {
		os.Remove(n.coming())
		return nil, fmt.Errorf("upload binary: %w", err)
	}
	return api.ProgramPart{Size: offset + int64(len(part))}, nil
}

// putPart makes the part the file's end, unless it is there already: one that was given up and sent anew may still come, after those that follow it.
func putPart(f *os.File, part []byte, offset int64) error {
	there := make([]byte, len(part))
	if _, err := f.ReadAt(there, offset); err == nil && bytes.Equal(there, part) {
		return nil
	}
	if err := f.Truncate(offset); err != nil {
		return err
	}
	_, err := f.WriteAt(part, offset)
	return err
}

// install puts the program that has come in place of the one that runs, which is kept until the node has come up.
func (n *Upgrader) install(r *http.Request) (any, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	var asked api.ProgramInstallRequest
	if err := json.NewDecoder(io.LimitReader(r.Body, api.MaxBody)).Decode(&asked); err != nil {
		return nil, cluster.Errorf(cluster.CodeInvalid, "read request: %w", err)
	}
	if why := n.refusal(); why != "" {
		return nil, cluster.Errorf(cluster.CodeRejected, "install binary: %s", why)
	}
	if last, err := readAttempt(n.file); err == nil && last.State == api.ProgramTried && last.watched(time.Now()) {
		return nil, cluster.Errorf(cluster.CodeConflict, "install binary: an upgrade to version %s has been in progress since %s", last.To, last.At.Format(time.TimeOnly))
	}
	if have, err := digestOf(n.coming()); err != nil || have != strings.ToLower(asked.SHA256) {
		os.Remove(n.coming()) // or the rest of a longer one stays
		return nil, cluster.Errorf(cluster.CodeInvalid, "install binary: the upload does not match the SHA-256 checksum %.64s: upload it again", asked.SHA256)
	}
	to, err := askVersion(context.WithoutCancel(r.Context()), n.coming(), n.drivers) // that who asked is lost says nothing against the program
	if err != nil {
		os.Remove(n.coming())
		return nil, cluster.Errorf(cluster.CodeRejected, "install binary: %w", err)
	}
	a := attempt{Program: n.path, Before: n.path + ".before", Address: n.address, Agent: os.Getpid(), Supervisor: n.supervisor, Patience: asked.Patience,
		ProgramChange: api.ProgramChange{From: n.version, To: to, SHA256: strings.ToLower(asked.SHA256), At: time.Now(), State: api.ProgramTried}}
	if a.Patience <= 0 {
		a.Patience = upgradePatience
	}
	if err := n.exchange(a); err != nil {
		return nil, fmt.Errorf("install binary: %w", err)
	}
	return nil, nil
}

// exchange begins the attempt. If it fails, the program of before is where it was.
func (n *Upgrader) exchange(a attempt) error {
	a.Inode = runningInode(a.Agent)
	if err := copyProgram("/proc/self/exe", a.Before); err != nil {
		return err
	}
	if err := a.save(n.file); err != nil {
		return errors.Join(err, os.Remove(a.Before))
	}
	// The watcher is in a session of its own, so that it outlives this agent.
	watcher := exec.Command(a.Before, "upgrade-watch", n.file)
	watcher.Stdout, watcher.Stderr = os.Stderr, os.Stderr
	watcher.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := watcher.Start(); err != nil {
		return errors.Join(err, os.Remove(a.Before), os.Remove(n.file))
	}
	err := syncFile(n.coming()) // or a machine that loses power now has half a program, and nobody to take it back
	if err == nil {
		err = os.Rename(n.coming(), n.path)
	}
	if err == nil {
		err = syscall.Kill(n.supervisor, syscall.SIGHUP)
	}
	if err != nil {
		watcher.Process.Kill()
		return errors.Join(err, os.Rename(a.Before, n.path), os.Remove(n.file))
	}
	return watcher.Process.Release() // the supervisor reaps what we leave behind
}

// syncFile returns when the file is on the disk.
func syncFile(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// copyProgram makes a copy that is whole or not there.
func copyProgram(from, to string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(to, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o755)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	if err = errors.Join(err, out.Chmod(0o755), out.Sync(), out.Close()); err != nil {
		os.Remove(to)
	}
	return err
}

// askVersion has a program say its version, and that it has the drivers.
func askVersion(ctx context.Context, path string, drivers []string) (string, error) {
	if err := os.Chmod(path, 0o755); err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, versionPatience)
	defer cancel()
	said, err := exec.CommandContext(ctx, path, "version").Output()
	if err != nil {
		return "", fmt.Errorf("it does not run on this host (%s/%s): %w", runtime.GOOS, runtime.GOARCH, err)
	}
	line, more, _ := strings.Cut(string(said), "\n")
	name, ok := strings.CutPrefix(line, "Cluster v")
	if !ok {
		return "", fmt.Errorf("it is not a cluster binary: its version output is %.60q", line)
	}
	known := strings.Fields(more)
	for _, driver := range drivers {
		if !slices.Contains(known, driver) {
			return "", fmt.Errorf("this node's binary includes the driver %q, which the new binary lacks: rebuild it with that driver; to drop the driver, replace the binary manually", driver)
		}
	}
	return name, nil
}

// digestOf is the SHA-256 of a file in hex.
func digestOf(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	digest := sha256.New()
	if _, err := io.Copy(digest, f); err != nil {
		return "", err
	}
	return hex.EncodeToString(digest.Sum(nil)), nil
}

func readAttempt(path string) (a attempt, err error) {
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, &a)
	}
	return a, err
}

func (a attempt) save(path string) error {
	text, err := json.Marshal(a)
	if err != nil {
		return err
	}
	return datadir.WriteFile(path, string(text))
}

// Watch waits until the node has come up with its new program, and else puts the one of before in its place. It runs in a
// process of its own, of the program of before.
func Watch(ctx context.Context, file string, say func(format string, args ...any)) error {
	a, err := readAttempt(file)
	if err != nil {
		return fmt.Errorf("read upgrade: %w", err)
	}
	why := a.await(ctx)
	if why == nil {
		a.State = api.ProgramKept
		say("upgrade to %s done", a.To)
		return errors.Join(a.save(file), ignoreMissing(os.Remove(a.Before)))
	}
	a.State, a.Why = api.ProgramBack, why.Error()
	say("upgrade to %s rolled back, continuing with %s: %v", a.To, a.From, why)
	if err := os.Rename(a.Before, a.Program); err != nil {
		return errors.Join(fmt.Errorf("roll back upgrade: %w", err), a.save(file))
	}
	err = a.save(file)
	if dead := syscall.Kill(a.Supervisor, syscall.SIGHUP); dead != nil {
		say("the agent is not running; it will run version %s when it is next started", a.From)
	}
	return err
}

// await returns nil when the agent answers with the new program and is in health, else what was wrong at last.
func (a attempt) await(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, a.Patience)
	defer cancel()
	client, err := api.New(api.Config{Address: a.Address})
	if err != nil {
		return err
	}
	last := errors.New("its agent does not respond")
	for {
		if err := a.up(ctx, client); err == nil {
			return nil
		} else if ctx.Err() == nil {
			last = err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("after %v: %w", a.Patience, last)
		case <-time.After(200 * time.Millisecond):
		}
	}
}

func (a attempt) up(ctx context.Context, client *api.Client) error {
	if runningInode(a.Agent) == a.Inode {
		return errors.New("its agent is still running the previous binary: see its log")
	}
	health, err := client.Health(ctx)
	if err != nil {
		return err
	}
	for _, part := range []*api.HealthState{health.Server, health.Client} {
		if part != nil && !part.OK {
			return errors.New(part.Message)
		}
	}
	return nil
}

// runningInode is that of the file which the process executes, 0 if there is no such process.
func runningInode(pid int) uint64 {
	var about syscall.Stat_t
	if syscall.Stat(fmt.Sprintf("/proc/%d/exe", pid), &about) != nil {
		return 0
	}
	return about.Ino
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
