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
	path           string   // of the program
	version        string   // of the program that runs
	stateFile      string   // upgrade.json, what became of the newest attempt
	address        string   // of this agent's API
	supervisorPID  int      // PID; told to, it executes path
	drivers        []string // that the program has beside those of every node
	disabledReason string   // why the program is not replaced here, "" if it may be

	mu            sync.Mutex
	runningDigest string // digest of the program that runs, once somebody asked
}

const (
	// maxBinarySize is what a node takes.
	maxBinarySize = 256 << 20
	// defaultHealthTimeout is how long a node may take to come up with another program.
	defaultHealthTimeout = time.Minute
	// versionTimeout is how long a program may take to say its version.
	versionTimeout = 10 * time.Second
)

// upgradeState is upgrade.json: what the watcher needs to know, and what it found.
type upgradeState struct {
	api.ProgramChange
	Program    string // path
	Before     string // path of a copy of the program of before; gone when the attempt is over
	Address    string // of the agent's API
	Agent      int    // PID of the agent, which may execute the new program in place
	Inode      uint64 // of the program that it ran before
	Supervisor int    // PID
	Patience   time.Duration
}

// isWatched reports whether somebody may still watch the attempt. Nobody does after a machine went down in the middle of it.
func (state upgradeState) isWatched(now time.Time) bool {
	return now.Sub(state.At) < state.Patience+versionTimeout
}

// resolve is the attempt with what became of it if nobody was left to say so: the program that runs tells.
func (state upgradeState) resolve(runningDigest string, now time.Time) upgradeState {
	switch {
	case state.State != api.ProgramTried || state.isWatched(now):
	case runningDigest == state.SHA256:
		state.State = api.ProgramKept
	default:
		state.State, state.Why = api.ProgramBack, "the host went down during the upgrade"
	}
	return state
}

// New prepares for another program of the node whose API answers at address.
func New(c Config) *Upgrader {
	u := &Upgrader{version: c.Version, stateFile: c.StateFile, address: c.Address, supervisorPID: c.SupervisorPID}
	for _, d := range c.Drivers {
		u.drivers = append(u.drivers, d.Name)
	}
	path, err := os.Executable()
	u.path = strings.TrimSuffix(path, " (deleted)") // which the kernel says once another file has its name
	switch {
	case c.Dev:
		u.disabledReason = "it was started with -dev, so its tasks stop when it exits"
	case u.supervisorPID == 0 || err != nil:
		u.disabledReason = "its binary cannot be replaced"
	}
	return u
}

// Register adds the upgrade routes. The caller of mux is responsible for authorization.
func (u *Upgrader) Register(mux *http.ServeMux) {
	handle := func(do func(*http.Request) (any, error)) http.HandlerFunc {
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
	mux.HandleFunc("GET "+api.ProgramRead.Path, handle(func(*http.Request) (any, error) { return u.status() }))
	mux.HandleFunc("PUT "+api.ProgramWrite.Path, handle(u.writeChunk))
	mux.HandleFunc("PUT "+api.ProgramInstall.Path, handle(u.install))
}

// status is what this node runs.
func (u *Upgrader) status() (*api.Program, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.runningDigest == "" {
		digest, err := fileDigest("/proc/self/exe")
		if err != nil {
			return nil, fmt.Errorf("read the running binary: %w", err)
		}
		u.runningDigest = digest
	}
	binary := &api.Program{Version: u.version, OS: runtime.GOOS, Arch: runtime.GOARCH, Path: u.path, SHA256: u.runningDigest, Refusal: u.refusalReason()}
	if last, err := readState(u.stateFile); err == nil {
		last = last.resolve(u.runningDigest, time.Now())
		binary.Last = &last.ProgramChange
	}
	return binary, nil
}

// refusalReason is why the program cannot be replaced, "" if it can.
func (u *Upgrader) refusalReason() string {
	if u.disabledReason != "" {
		return u.disabledReason
	}
	probe, err := os.CreateTemp(filepath.Dir(u.path), ".cluster-*")
	if err != nil {
		return fmt.Sprintf("its agent cannot write to the directory of %s: %v", u.path, errors.Unwrap(err))
	}
	probe.Close()
	os.Remove(probe.Name())
	return ""
}

// uploadPath is where a new program lies until it is whole.
func (u *Upgrader) uploadPath() string { return u.path + ".new" }

// writeChunk takes a part of a program.
func (u *Upgrader) writeChunk(r *http.Request) (any, error) {
	offset, err := strconv.ParseInt(r.URL.Query().Get("offset"), 10, 64)
	if err != nil || offset < 0 || offset > maxBinarySize {
		return nil, cluster.Errorf(cluster.CodeInvalid, "upload binary: ?offset must be a position in a file of at most %d MB", maxBinarySize>>20)
	}
	chunk, err := io.ReadAll(io.LimitReader(r.Body, api.MaxBody+1))
	if err != nil || len(chunk) > api.MaxBody {
		return nil, cluster.Errorf(cluster.CodeTooLarge, "upload binary: send it in chunks of at most %d MB", api.MaxBody>>20)
	}
	u.mu.Lock() // not before: a part whose sender is lost would hold up the next
	defer u.mu.Unlock()
	if reason := u.refusalReason(); reason != "" {
		return nil, cluster.Errorf(cluster.CodeRejected, "upload binary: %s", reason)
	}
	received := int64(0)
	if info, err := os.Stat(u.uploadPath()); err == nil {
		received = info.Size()
	}
	if received < offset {
		return nil, cluster.Errorf(cluster.CodeConflict, "upload binary: %d bytes were received, but this chunk starts at %d: restart the upload", received, offset)
	}
	f, err := os.OpenFile(u.uploadPath(), os.O_CREATE|os.O_RDWR, 0o700)
	if err == nil {
		err = errors.Join(putChunk(f, chunk, offset), f.Close())
	}
	if err != nil {
		os.Remove(u.uploadPath())
		return nil, fmt.Errorf("upload binary: %w", err)
	}
	return api.ProgramPart{Size: offset + int64(len(chunk))}, nil
}

// putChunk makes the part the file's end, unless it is there already: one that was given up and sent anew may still come, after those that follow it.
func putChunk(f *os.File, chunk []byte, offset int64) error {
	existing := make([]byte, len(chunk))
	if _, err := f.ReadAt(existing, offset); err == nil && bytes.Equal(existing, chunk) {
		return nil
	}
	if err := f.Truncate(offset); err != nil {
		return err
	}
	_, err := f.WriteAt(chunk, offset)
	return err
}

// install puts the program that has come in place of the one that runs, which is kept until the node has come up.
func (u *Upgrader) install(r *http.Request) (any, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	var req api.ProgramInstallRequest
	if err := json.NewDecoder(io.LimitReader(r.Body, api.MaxBody)).Decode(&req); err != nil {
		return nil, cluster.Errorf(cluster.CodeInvalid, "read request: %w", err)
	}
	if reason := u.refusalReason(); reason != "" {
		return nil, cluster.Errorf(cluster.CodeRejected, "install binary: %s", reason)
	}
	if last, err := readState(u.stateFile); err == nil && last.State == api.ProgramTried && last.isWatched(time.Now()) {
		return nil, cluster.Errorf(cluster.CodeConflict, "install binary: an upgrade to version %s has been in progress since %s", last.To, last.At.Format(time.TimeOnly))
	}
	if have, err := fileDigest(u.uploadPath()); err != nil || have != strings.ToLower(req.SHA256) {
		os.Remove(u.uploadPath()) // or the rest of a longer one stays
		return nil, cluster.Errorf(cluster.CodeInvalid, "install binary: the upload does not match the SHA-256 checksum %.64s: upload it again", req.SHA256)
	}
	to, err := checkBinary(context.WithoutCancel(r.Context()), u.uploadPath(), u.drivers) // that who asked is lost says nothing against the program
	if err != nil {
		os.Remove(u.uploadPath())
		return nil, cluster.Errorf(cluster.CodeRejected, "install binary: %w", err)
	}
	state := upgradeState{Program: u.path, Before: u.path + ".before", Address: u.address, Agent: os.Getpid(), Supervisor: u.supervisorPID, Patience: req.Patience,
		ProgramChange: api.ProgramChange{From: u.version, To: to, SHA256: strings.ToLower(req.SHA256), At: time.Now(), State: api.ProgramTried}}
	if state.Patience <= 0 {
		state.Patience = defaultHealthTimeout
	}
	if err := u.swapBinary(state); err != nil {
		return nil, fmt.Errorf("install binary: %w", err)
	}
	return nil, nil
}

// swapBinary begins the attempt. If it fails, the program of before is where it was.
func (u *Upgrader) swapBinary(state upgradeState) error {
	state.Inode = runningInode(state.Agent)
	if err := copyBinary("/proc/self/exe", state.Before); err != nil {
		return err
	}
	if err := state.save(u.stateFile); err != nil {
		return errors.Join(err, os.Remove(state.Before))
	}
	// The watcher is in a session of its own, so that it outlives this agent.
	watcher := exec.Command(state.Before, "upgrade-watch", u.stateFile)
	watcher.Stdout, watcher.Stderr = os.Stderr, os.Stderr
	watcher.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := watcher.Start(); err != nil {
		return errors.Join(err, os.Remove(state.Before), os.Remove(u.stateFile))
	}
	err := syncFile(u.uploadPath()) // or a machine that loses power now has half a program, and nobody to take it back
	if err == nil {
		err = os.Rename(u.uploadPath(), u.path)
	}
	if err == nil {
		err = syscall.Kill(u.supervisorPID, syscall.SIGHUP)
	}
	if err != nil {
		watcher.Process.Kill()
		return errors.Join(err, os.Rename(state.Before, u.path), os.Remove(u.stateFile))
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

// copyBinary makes a copy that is whole or not there.
func copyBinary(from, to string) error {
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

// checkBinary has a program say its version, and that it has the drivers.
func checkBinary(ctx context.Context, path string, drivers []string) (string, error) {
	if err := os.Chmod(path, 0o755); err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, versionTimeout)
	defer cancel()
	output, err := exec.CommandContext(ctx, path, "version").Output()
	if err != nil {
		return "", fmt.Errorf("it does not run on this host (%s/%s): %w", runtime.GOOS, runtime.GOARCH, err)
	}
	line, driverList, _ := strings.Cut(string(output), "\n")
	name, ok := strings.CutPrefix(line, "Cluster v")
	if !ok {
		return "", fmt.Errorf("it is not a cluster binary: its version output is %.60q", line)
	}
	known := strings.Fields(driverList)
	for _, driver := range drivers {
		if !slices.Contains(known, driver) {
			return "", fmt.Errorf("this node's binary includes the driver %q, which the new binary lacks: rebuild it with that driver; to drop the driver, replace the binary manually", driver)
		}
	}
	return name, nil
}

// fileDigest is the SHA-256 of a file in hex.
func fileDigest(path string) (string, error) {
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

func readState(path string) (state upgradeState, err error) {
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, &state)
	}
	return state, err
}

func (state upgradeState) save(path string) error {
	text, err := json.Marshal(state)
	if err != nil {
		return err
	}
	return datadir.WriteFile(path, string(text))
}

// Watch waits until the node has come up with its new program, and else puts the one of before in its place. It runs in a
// process of its own, of the program of before.
func Watch(ctx context.Context, file string, logf func(format string, args ...any)) error {
	state, err := readState(file)
	if err != nil {
		return fmt.Errorf("read upgrade: %w", err)
	}
	reason := state.awaitHealthy(ctx)
	if reason == nil {
		state.State = api.ProgramKept
		logf("upgrade to %s done", state.To)
		return errors.Join(state.save(file), ignoreMissing(os.Remove(state.Before)))
	}
	state.State, state.Why = api.ProgramBack, reason.Error()
	logf("upgrade to %s rolled back, continuing with %s: %v", state.To, state.From, reason)
	if err := os.Rename(state.Before, state.Program); err != nil {
		return errors.Join(fmt.Errorf("roll back upgrade: %w", err), state.save(file))
	}
	err = state.save(file)
	if killErr := syscall.Kill(state.Supervisor, syscall.SIGHUP); killErr != nil {
		logf("the agent is not running; it will run version %s when it is next started", state.From)
	}
	return err
}

// awaitHealthy returns nil when the agent answers with the new program and is in health, else what was wrong at last.
func (state upgradeState) awaitHealthy(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, state.Patience)
	defer cancel()
	client, err := api.New(api.Config{Address: state.Address})
	if err != nil {
		return err
	}
	last := errors.New("its agent does not respond")
	for {
		if err := state.checkHealthy(ctx, client); err == nil {
			return nil
		} else if ctx.Err() == nil {
			last = err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("after %v: %w", state.Patience, last)
		case <-time.After(200 * time.Millisecond):
		}
	}
}

func (state upgradeState) checkHealthy(ctx context.Context, client *api.Client) error {
	if runningInode(state.Agent) == state.Inode {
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
	var info syscall.Stat_t
	if syscall.Stat(fmt.Sprintf("/proc/%d/exe", pid), &info) != nil {
		return 0
	}
	return info.Ino
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
