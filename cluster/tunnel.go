package cluster

import (
	"encoding/base64"
	"net/netip"
	"slices"
)

// Tunnel describes a node's WireGuard tunnel, through which other nodes reach its bridge networks.
// It is in the node's record while the node has such allocations.
type Tunnel struct {
	Subnet Subnet    `json:"s"`
	Key    TunnelKey `json:"k"` // public key
	Port   uint16    `json:"p"` // UDP port on the node's address
	// Seen is the tunnel's source address as other nodes observe it. Heard lists the short IDs of
	// nodes that it receives from directly: others behind NAT, and some that all can reach. Both
	// are set only for a node behind NAT (Record.Behind).
	Seen  netip.AddrPort `json:"e,omitzero"`
	Heard []string       `json:"h,omitempty"`
	// Replicates is set if the node has volume replicas, and keeps its tasks from the replication
	// ports of other nodes.
	Replicates bool `json:"r,omitempty"`
}

// Hears reports whether the node receives packets directly from the other node.
func (t *Tunnel) Hears(id ID) bool { return slices.Contains(t.Heard, id.Short()) }

// TunnelKey is a WireGuard key (X25519). Its text form is base64, as in WireGuard's tools.
type TunnelKey [32]byte

// IsZero reports whether the key is unset.
func (k TunnelKey) IsZero() bool { return k == TunnelKey{} }

// String returns the key in base64.
func (k TunnelKey) String() string { return base64.StdEncoding.EncodeToString(k[:]) }

// MarshalText encodes the key in base64.
func (k TunnelKey) MarshalText() ([]byte, error) { return []byte(k.String()), nil }

// UnmarshalText decodes the output of MarshalText.
func (k *TunnelKey) UnmarshalText(text []byte) error {
	key, err := base64.StdEncoding.DecodeString(string(text))
	if err != nil || len(key) != len(k) {
		return Errorf(CodeInvalid, "read tunnel key: expected 32 bytes in base64")
	}
	copy(k[:], key)
	return nil
}
