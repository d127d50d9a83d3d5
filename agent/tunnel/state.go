// This file persists the tunnel's WireGuard key, port, routing table number and NAT state.

package tunnel

import (
	"crypto/ecdh"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
)

// loadOrCreateKey reads the node's private key, or generates one.
func loadOrCreateKey(dir string) (key cluster.TunnelKey, err error) {
	file := filepath.Join(dir, "key")
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return newKey(file)
	}
	if err == nil {
		err = key.UnmarshalText([]byte(strings.TrimSpace(string(text))))
	}
	if err != nil {
		return key, fmt.Errorf("read the WireGuard key in %s: %w: remove the file to generate a new key", file, err)
	}
	return key, nil
}

func newKey(file string) (key cluster.TunnelKey, err error) {
	made, err := ecdh.X25519().GenerateKey(rand.Reader)
	if err != nil {
		return key, fmt.Errorf("generate WireGuard key: %w", err)
	}
	copy(key[:], made.Bytes())
	if err := writeStateFile(file, key.String()); err != nil {
		return key, fmt.Errorf("save WireGuard key: %w", err)
	}
	return key, nil
}

// writeStateFile atomically writes one line to a file in the tunnel's directory.
func writeStateFile(file, text string) error {
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	// Without the sync, a power loss could leave an empty key and break the tunnel.
	return atomicfile.Write(file, []byte(text+"\n"), atomicfile.SyncFile)
}

// loadOrPickPort returns the saved tunnel port, or picks and saves a free one.
func loadOrPickPort(dir string) (uint16, error) {
	file := filepath.Join(dir, "port")
	text, err := os.ReadFile(file)
	if err == nil {
		if port, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 16); err == nil && port != 0 {
			return uint16(port), nil
		}
	}
	free, err := net.ListenUDP("udp", nil)
	if err != nil {
		return 0, fmt.Errorf("find a port for the tunnel: %w", err)
	}
	port := free.LocalAddr().(*net.UDPAddr).AddrPort().Port()
	if err := errors.Join(free.Close(), writeStateFile(file, strconv.Itoa(int(port)))); err != nil {
		return 0, fmt.Errorf("save the tunnel port: %w", err)
	}
	return port, nil
}

// tableFile holds the number of the routing table that was last used.
const tableFile = "table"

// loadTableNumber returns the saved routing table number, or 0 if it is missing or unreadable.
// Older versions did not save it.
func loadTableNumber(dir string) int {
	text, _ := os.ReadFile(filepath.Join(dir, tableFile))
	number, _ := strconv.Atoi(strings.TrimSpace(string(text)))
	return number
}

func saveTableNumber(dir string, number int) error {
	if err := writeStateFile(filepath.Join(dir, tableFile), strconv.Itoa(number)); err != nil {
		return fmt.Errorf("save the routing table number: %w", err)
	}
	return nil
}

func removeTableNumber(dir string) error {
	if err := os.Remove(filepath.Join(dir, tableFile)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// natStateFile holds this node's last observed address and the peers that it reached.
const natStateFile = "ways"

// unknownAddr marks an unknown address in natStateFile. Older versions wrote legacyUnknownAddr.
const unknownAddr, legacyUnknownAddr = "-", "invalid AddrPort"

// loadNATState reads natStateFile. It returns zero values on failure, because the state is
// rediscovered.
func loadNATState(dir string) (seen netip.AddrPort, heard []string) {
	text, err := os.ReadFile(filepath.Join(dir, natStateFile))
	if err != nil {
		return seen, nil
	}
	for i, field := range strings.Fields(strings.Replace(string(text), legacyUnknownAddr, unknownAddr, 1)) {
		if i == 0 {
			seen, _ = netip.ParseAddrPort(field)
		} else {
			heard = append(heard, field)
		}
	}
	return seen, heard
}

func saveNATState(dir string, seen netip.AddrPort, heard []string) error {
	at := unknownAddr
	if seen.IsValid() {
		at = seen.String()
	}
	return writeStateFile(filepath.Join(dir, natStateFile), at+" "+strings.Join(heard, " "))
}

// publicKey derives the public key from a private key.
func publicKey(private cluster.TunnelKey) (key cluster.TunnelKey) {
	if k, err := ecdh.X25519().NewPrivateKey(private[:]); err == nil { // any 32 bytes are a valid key
		copy(key[:], k.PublicKey().Bytes())
	}
	return key
}
