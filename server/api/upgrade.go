package api

import (
	"bytes"
	"context"
	"strconv"
	"time"

	"github.com/cluster/cluster/cluster"
)

// The routes that upgrade a node's binary.
var (
	ProgramRead    = Route{Method: "GET", Path: "/v1/client/program", Needs: ReadAgent, Kind: OnNode, Global: true}
	ProgramWrite   = Route{Method: "PUT", Path: "/v1/client/program", Needs: Trust, Kind: OnNode, Global: true}
	ProgramInstall = Route{Method: "PUT", Path: "/v1/client/program/install", Needs: Trust, Kind: OnNode, Global: true}
)

func upgradeRoutes() []Route { return []Route{ProgramRead, ProgramWrite, ProgramInstall} }

// Binary describes a node's binary and its last upgrade attempt.
type Binary struct {
	Version string
	OS      string
	Arch    string // GOARCH; arm means ARMv7
	Path    string
	SHA256  string // of the running binary, in hex
	Refusal string // why it cannot be upgraded, or ""
	Last    *BinaryUpgrade
}

// BinaryUpgrade is an attempt to upgrade a node's binary.
type BinaryUpgrade struct {
	From   string // the previous version
	To     string
	SHA256 string // of the new binary
	At     time.Time
	State  string // one of the constants below
	Why    string // the reason for a rollback
}

// The states of a BinaryUpgrade.
const (
	UpgradePending    = "tried" // waiting for the node to start with the new binary
	UpgradeComplete   = "kept"
	UpgradeRolledBack = "back" // the node did not start, and was rolled back
)

// ProgramPart is the response to an uploaded chunk of a binary.
type ProgramPart struct{ Size int64 } // bytes received up to the end of the chunk

// ProgramInstallRequest makes a node run the uploaded binary.
type ProgramInstallRequest struct {
	SHA256   string        // of the whole binary, in hex
	Patience time.Duration // how long the node may take to start before it rolls back; 0 means one minute
}

// Binary returns information about a node's binary.
func (c *Client) Binary(ctx context.Context, node cluster.ID) (*Binary, error) {
	out, _, err := read[*Binary](ctx, c, ProgramRead.Path, Query{}.with("node_id", node.String()))
	return out, err
}

// UploadBinary uploads the chunk of a binary that starts at from, and returns the offset of its end.
// A chunk may be resent if it got no response.
func (c *Client) UploadBinary(ctx context.Context, node cluster.ID, program []byte, from int) (int, error) {
	until := min(from+MaxBody, len(program))
	q := Query{}.with("node_id", node.String()).with("offset", strconv.Itoa(from))
	if _, err := c.Put(ctx, ProgramWrite.Path, q, bytes.NewReader(program[from:until]), nil); err != nil {
		return 0, err
	}
	return until, nil
}

// InstallBinary makes the node run the uploaded binary. It returns before the node restarts.
func (c *Client) InstallBinary(ctx context.Context, node cluster.ID, req ProgramInstallRequest) error {
	return c.write(ctx, ProgramInstall.Path, Query{}.with("node_id", node.String()), req)
}
