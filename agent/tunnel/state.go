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
)

// loadOrCreateKey reads the node's private key, or makes it.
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

// writeStateFile writes a line to a file in the tunnel's folder.
func writeStateFile(file, text string) error {
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	fresh, err := os.OpenFile(file+".new", os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = fresh.WriteString(text + "\n")
	if err = errors.Join(err, fresh.Sync(), fresh.Close()); err != nil { // an empty key would be left by a loss of power, and no tunnel
		return err
	}
	return os.Rename(file+".new", file)
}

// loadOrPickPort is the port that the node took when it was told to take a free one.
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

// tableFile holds the number of the table of routes that an agent made last.
const tableFile = "table"

// loadTableNumber is that number, 0 if there is none. One that cannot be read is none: earlier versions kept none.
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

// natStateFile holds what an earlier agent said of the ways to this node: where others see it, and whom it hears.
const natStateFile = "ways"

// unknownAddr stands there for an address that is not known. It was two words once.
const unknownAddr, legacyUnknownAddr = "-", "invalid AddrPort"

// loadNATState is what it said, nothing if that cannot be read: it is found out again.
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

// publicKey is the key that others know.
func publicKey(private cluster.TunnelKey) (key cluster.TunnelKey) {
	if k, err := ecdh.X25519().NewPrivateKey(private[:]); err == nil { // any 32 bytes are one
		copy(key[:], k.PublicKey().Bytes())
	}
	return key
}
