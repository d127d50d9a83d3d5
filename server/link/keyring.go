// This file persists the gossip keyring and the server list, and keeps the keyring up to date.

package link

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
)

// Files that a node stores with its identity, so that it can restart without a server.
const (
	keyringFile = "gossip.keys"  // cluster.Keyring
	serversFile = "servers.json" // []ServerAddress
)

// ServerAddress is the address of port 4647 of a server, or of another node through which servers
// can be found.
type ServerAddress struct {
	ID      cluster.ID
	Address string
	Gossip  string // gossip host:port, or "" if unknown
	Client  bool   `json:",omitempty"` // the node is not a server
}

// ReadKeyring reads the keyring in an identity's directory. The error wraps fs.ErrNotExist if the
// file does not exist.
func ReadKeyring(dir string) (cluster.Keyring, error) {
	var ring cluster.Keyring
	if err := readJSON(filepath.Join(dir, keyringFile), &ring); err != nil {
		return cluster.Keyring{}, fmt.Errorf("read gossip keys: %w", err)
	}
	if !ring.Valid() {
		return cluster.Keyring{}, fmt.Errorf("read gossip keys: %s is corrupt: remove it, and the servers will send the keys again", filepath.Join(dir, keyringFile))
	}
	return ring, nil
}

// WriteKeyring stores the keyring in an identity's directory.
func WriteKeyring(dir string, ring cluster.Keyring) error {
	if err := writeJSON(filepath.Join(dir, keyringFile), ring); err != nil {
		return fmt.Errorf("write gossip keys: %w", err)
	}
	return nil
}

// ReadServers reads the server list in an identity's directory. A missing file is an empty list.
func ReadServers(dir string) ([]ServerAddress, error) {
	var servers []ServerAddress
	err := readJSON(filepath.Join(dir, serversFile), &servers)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read servers: %w", err)
	}
	return servers, nil
}

// WriteServers stores the server list in an identity's directory.
func WriteServers(dir string, servers []ServerAddress) error {
	if err := writeJSON(filepath.Join(dir, serversFile), servers); err != nil {
		return fmt.Errorf("write servers: %w", err)
	}
	return nil
}

func readJSON(path string, value any) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, value); err != nil {
		return fmt.Errorf("%s is corrupt: %w", path, err)
	}
	return nil
}

func writeJSON(path string, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return WriteFile(path, text)
}

// KeyringUpdate is an update from the servers, with the gossip keys and the removed nodes.
type KeyringUpdate struct {
	Keyring cluster.Keyring
	Removed []cluster.ID // ascending
	Index   uint64       // index of the state
}

// KeyringConfig configures KeepKeyring.
type KeyringConfig struct {
	Dir string // the identity's directory
	// Ask is a blocking query for an update after index. held reports the node's keyring version to
	// the servers.
	Ask func(ctx context.Context, index, held uint64) (KeyringUpdate, error)
	// Install activates a keyring, after it has been stored.
	Install func(cluster.Keyring) error
	// Removed receives all nodes that were removed from the cluster. It may be nil.
	Removed func([]cluster.ID)
	Logger  *slog.Logger
}

// keyringRetryDelay is the delay after a failed query.
const keyringRetryDelay = time.Second

// keyringWarnAfterFailures is the number of consecutive failures before a warning. Fewer are normal
// during a leader change.
const keyringWarnAfterFailures = 3

// KeepKeyring keeps the node's keyring in sync with the servers' until ctx is done. It assumes that
// a keyring already in the directory is active.
func KeepKeyring(ctx context.Context, c KeyringConfig) error {
	ring, err := ReadKeyring(c.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.Logger.Warn("cannot read the gossip keys on disk; requesting them from the servers", "err", err)
	}
	index, failures := uint64(0), 0
	for ctx.Err() == nil {
		update, err := c.Ask(ctx, index, ring.Version)
		if err == nil {
			ring, err = c.install(ring, update.Keyring)
		}
		if err != nil {
			if failures++; failures == keyringWarnAfterFailures && ctx.Err() == nil {
				c.Logger.Warn("cannot fetch gossip keys, retrying", "err", err)
			}
			timeutil.Sleep(ctx, keyringRetryDelay)
			continue
		}
		index, failures = update.Index, 0
		if c.Removed != nil {
			c.Removed(update.Removed)
		}
	}
	return nil
}

// install stores and activates the next keyring if its version differs.
func (c *KeyringConfig) install(held, next cluster.Keyring) (cluster.Keyring, error) {
	if next.Version == held.Version {
		return held, nil
	}
	if !next.Valid() {
		return held, errors.New("install gossip keys: the servers sent no usable keys")
	}
	if err := WriteKeyring(c.Dir, next); err != nil {
		return held, err
	}
	if err := c.Install(next); err != nil {
		return held, fmt.Errorf("install gossip keys: %w", err)
	}
	return next, nil
}
