// This file replaces the agent's binary, and rolls back if the new one is not healthy.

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
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/timeutil"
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

	// StateFormat returns the format that the server's state has, or may get at any time. It returns 0
	// on a client, and can be nil.
	StateFormat func() int
}

// Upgrader replaces the node's binary with one that is uploaded through the API.
//
// The upload stays next to the current binary until it is complete and has printed its version. It
// then replaces the current one, and the supervisor re-executes itself while tasks keep running. A
// separate process of the previous binary watches whether the node becomes healthy, so the new
// binary cannot prevent a rollback even if it crashes immediately.
type Upgrader struct {
	path           string   // of the binary
	version        string   // of the running binary
	stateFile      string   // upgrade.json
	address        string   // of this agent's API
	supervisorPID  int      // re-executes path on SIGHUP
	drivers        []string // names of the binary's custom drivers
	disabledReason string   // why this node cannot be upgraded; empty if it can
	stateFormat    func() int

	mu            sync.Mutex
	runningDigest string // SHA-256 of the running binary, computed on demand
}

const (
	// maxBinarySize limits an upload, in bytes.
	maxBinarySize = 256 << 20
	// defaultHealthTimeout is how long a node may take to become healthy with the new binary.
	defaultHealthTimeout = time.Minute
	// versionTimeout is how long a binary may take to print its version, even on a slow, busy host.
	versionTimeout = 30 * time.Second
)

// upgradeState is the content of upgrade.json: the watcher's input and its result.
type upgradeState struct {
	api.BinaryUpgrade
	BinaryPath string        `json:"Program"` // path of the binary
	BackupPath string        `json:"Before"`  // path of a copy of the previous binary; removed when the upgrade ends
	Address    string        // of the agent's API
	Agent      int           // PID of the agent, which may re-execute in place
	Inode      uint64        // of the binary that the agent ran before
	Supervisor int           // PID
	Timeout    time.Duration `json:"Patience"` // for the new binary to become healthy
}

// isWatched reports whether the watcher may still be running. It is not if the host went down
// during the upgrade.
func (state upgradeState) isWatched(now time.Time) bool {
	return now.Sub(state.At) < state.Timeout+versionTimeout
}

// resolve fills in the outcome of an upgrade that lost its watcher, from the digest of the running
// binary.
func (state upgradeState) resolve(runningDigest string, now time.Time) upgradeState {
	switch {
	case state.State != api.UpgradePending || state.isWatched(now):
	case runningDigest == state.SHA256:
		state.State = api.UpgradeComplete
	default:
		state.State, state.Why = api.UpgradeRolledBack, "the host went down during the upgrade"
	}
	return state
}

// New returns an upgrader for the running binary.
func New(c Config) *Upgrader {
	u := &Upgrader{version: c.Version, stateFile: c.StateFile, address: c.Address, supervisorPID: c.SupervisorPID,
		stateFormat: c.StateFormat}
	for _, d := range c.Drivers {
		u.drivers = append(u.drivers, d.Name)
	}
	path, err := os.Executable()
	u.path = strings.TrimSuffix(path, " (deleted)") // the kernel adds this suffix once the file is replaced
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
				web.WriteError(w, err)
				return
			}
			w.Header().Set("Content-Type", "application/json")
			json.NewEncoder(w).Encode(value) // fails only if the caller has disconnected
		}
	}
	mux.HandleFunc("GET "+api.ProgramRead.Path, handle(func(*http.Request) (any, error) { return u.status() }))
	mux.HandleFunc("PUT "+api.ProgramWrite.Path, handle(u.writeChunk))
	mux.HandleFunc("PUT "+api.ProgramInstall.Path, handle(u.install))
}

// status describes the running binary and the latest upgrade.
func (u *Upgrader) status() (*api.Binary, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.runningDigest == "" {
		digest, err := fileDigest("/proc/self/exe")
		if err != nil {
			return nil, fmt.Errorf("read the running binary: %w", err)
		}
		u.runningDigest = digest
	}
	binary := &api.Binary{Version: u.version, OS: runtime.GOOS, Arch: runtime.GOARCH, Path: u.path, SHA256: u.runningDigest, Refusal: u.refusalReason()}
	if last, err := readState(u.stateFile); err == nil {
		last = last.resolve(u.runningDigest, time.Now())
		binary.Last = &last.BinaryUpgrade
	}
	return binary, nil
}

// refusalReason returns why the binary cannot be replaced, or "" if it can.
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

// uploadPath returns where the new binary is stored during the upload.
func (u *Upgrader) uploadPath() string { return u.path + ".new" }

// writeChunk stores one chunk of the upload.
func (u *Upgrader) writeChunk(r *http.Request) (any, error) {
	offset, err := strconv.ParseInt(r.URL.Query().Get("offset"), 10, 64)
	if err != nil || offset < 0 || offset > maxBinarySize {
		return nil, cluster.Errorf(cluster.CodeInvalid, "upload binary: ?offset must be a position in a file of at most %d MB", maxBinarySize>>20)
	}
	chunk, err := io.ReadAll(io.LimitReader(r.Body, api.MaxBody+1))
	if err != nil || len(chunk) > api.MaxBody {
		return nil, cluster.Errorf(cluster.CodeTooLarge, "upload binary: send it in chunks of at most %d MB", api.MaxBody>>20)
	}
	u.mu.Lock() // only after reading the body, so that a stalled sender does not block the next chunk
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

// putChunk writes a chunk and truncates the file after it, unless the file already contains it. An
// abandoned request can still arrive after its retry and later chunks.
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

// install verifies the upload and replaces the running binary, which is kept until the node is
// healthy.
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
	if last, err := readState(u.stateFile); err == nil && last.State == api.UpgradePending && last.isWatched(time.Now()) {
		return nil, cluster.Errorf(cluster.CodeConflict, "install binary: an upgrade to version %s has been in progress since %s", last.To, last.At.Format(time.TimeOnly))
	}
	if have, err := fileDigest(u.uploadPath()); err != nil || have != strings.ToLower(req.SHA256) {
		os.Remove(u.uploadPath()) // otherwise the tail of a longer upload would remain
		return nil, cluster.Errorf(cluster.CodeInvalid, "install binary: the upload does not match the SHA-256 checksum %.64s: upload it again", req.SHA256)
	}
	ctx := context.WithoutCancel(r.Context()) // a disconnected caller must not fail the checks
	to, err := checkBinary(ctx, u.uploadPath(), u.drivers)
	if err == nil {
		err = u.checkDowngrade(ctx, to)
	}
	if err != nil {
		os.Remove(u.uploadPath())
		return nil, cluster.Errorf(cluster.CodeRejected, "install binary: %w", err)
	}
	state := upgradeState{BinaryPath: u.path, BackupPath: u.path + ".before", Address: u.address, Agent: os.Getpid(), Supervisor: u.supervisorPID, Timeout: req.Patience,
		BinaryUpgrade: api.BinaryUpgrade{From: u.version, To: to.version, SHA256: strings.ToLower(req.SHA256), At: time.Now(), State: api.UpgradePending}}
	if state.Timeout <= 0 {
		state.Timeout = defaultHealthTimeout
	}
	if err := u.swapBinary(state); err != nil {
		return nil, fmt.Errorf("install binary: %w", err)
	}
	return nil, nil
}

// swapBinary starts the watcher, puts the new binary in place and signals the supervisor. On error,
// the previous binary is in place.
func (u *Upgrader) swapBinary(state upgradeState) error {
	state.Inode = runningInode(state.Agent)
	if err := copyBinary("/proc/self/exe", state.BackupPath); err != nil {
		return err
	}
	if err := state.save(u.stateFile); err != nil {
		return errors.Join(err, os.Remove(state.BackupPath))
	}
	// The watcher gets its own session, so that it outlives this agent.
	watcher := exec.Command(state.BackupPath, "upgrade-watch", u.stateFile)
	watcher.Stdout, watcher.Stderr = os.Stderr, os.Stderr
	watcher.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := watcher.Start(); err != nil {
		return errors.Join(err, os.Remove(state.BackupPath), os.Remove(u.stateFile))
	}
	err := syncFile(u.uploadPath()) // otherwise a power loss could leave a partial binary and no watcher
	if err == nil {
		err = os.Rename(u.uploadPath(), u.path)
	}
	if err == nil {
		err = syscall.Kill(u.supervisorPID, syscall.SIGHUP)
	}
	if err != nil {
		watcher.Process.Kill()
		return errors.Join(err, os.Rename(state.BackupPath, u.path), os.Remove(u.stateFile))
	}
	return watcher.Process.Release() // the supervisor reaps orphans
}

// syncFile flushes a file to disk.
func syncFile(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// copyBinary copies an executable, and removes the copy on error.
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

// candidateBinary is an uploaded binary, with the output of its `version` command.
type candidateBinary struct {
	path    string
	version string
	details string // the lines after the version
}

// checkBinary runs `version` with a binary. It fails if the binary lacks one of the drivers.
func checkBinary(ctx context.Context, path string, drivers []string) (candidateBinary, error) {
	if err := os.Chmod(path, 0o755); err != nil {
		return candidateBinary{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, versionTimeout)
	defer cancel()
	output, err := exec.CommandContext(ctx, path, "version").Output()
	if err != nil {
		return candidateBinary{}, fmt.Errorf("it does not run on this host (%s/%s): %w", runtime.GOOS, runtime.GOARCH, err)
	}
	line, details, _ := strings.Cut(string(output), "\n")
	name, ok := strings.CutPrefix(line, "Cluster v")
	if !ok {
		return candidateBinary{}, fmt.Errorf("it is not a cluster binary: its version output is %.60q", line)
	}
	known := strings.Fields(details)
	for _, driver := range drivers {
		if !slices.Contains(known, driver) {
			return candidateBinary{}, fmt.Errorf("this node's binary includes the driver %q, which the new binary lacks: rebuild it with that driver; to drop the driver, replace the binary manually", driver)
		}
	}
	return candidateBinary{path, name, details}, nil
}

// fileDigest returns the SHA-256 of a file in hex.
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
	err = atomicfile.ReadJSON(path, &state)
	return state, err
}

func (state upgradeState) save(path string) error {
	text, err := json.Marshal(state)
	if err != nil {
		return err
	}
	return datadir.WriteFile(path, string(text))
}

// Watch waits until the node is healthy with its new binary, and otherwise restores the previous
// one. It runs in a separate process of the previous binary.
func Watch(ctx context.Context, file string, logf func(format string, args ...any)) error {
	state, err := readState(file)
	if err != nil {
		return fmt.Errorf("read upgrade: %w", err)
	}
	reason := state.awaitHealthy(ctx)
	if reason == nil {
		state.State = api.UpgradeComplete
		logf("upgrade to %s done", state.To)
		return errors.Join(state.save(file), ignoreMissing(os.Remove(state.BackupPath)))
	}
	state.State, state.Why = api.UpgradeRolledBack, reason.Error()
	logf("upgrade to %s rolled back, continuing with %s: %v", state.To, state.From, reason)
	if err := os.Rename(state.BackupPath, state.BinaryPath); err != nil {
		return errors.Join(fmt.Errorf("roll back upgrade: %w", err), state.save(file))
	}
	err = state.save(file)
	if killErr := syscall.Kill(state.Supervisor, syscall.SIGHUP); killErr != nil {
		logf("the agent is not running; it will run version %s when it is next started", state.From)
	}
	return err
}

// awaitHealthy returns nil once the agent runs the new binary and is healthy. On timeout it returns
// the last problem.
func (state upgradeState) awaitHealthy(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, state.Timeout)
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
		if !timeutil.Sleep(ctx, 200*time.Millisecond) {
			return fmt.Errorf("after %v: %w", state.Timeout, last)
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

// runningInode returns the inode of a process's executable, or 0 if there is no such process.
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
