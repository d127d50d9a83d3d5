package api

import (
	"bytes"
	"context"
	"strconv"
	"time"

	"github.com/cluster/cluster/cluster"
)

// The routes by which a node gets another version of the program that it runs.
var (
	ProgramRead    = Route{Method: "GET", Path: "/v1/client/program", Needs: ReadAgent, Kind: OnNode, Global: true}
	ProgramWrite   = Route{Method: "PUT", Path: "/v1/client/program", Needs: Trust, Kind: OnNode, Global: true}
	ProgramInstall = Route{Method: "PUT", Path: "/v1/client/program/install", Needs: Trust, Kind: OnNode, Global: true}
)

func upgradeRoutes() []Route { return []Route{ProgramRead, ProgramWrite, ProgramInstall} }

// Program is what a node runs, and what became of the newest attempt to replace it.
type Program struct {
	Version string
	OS      string
	Arch    string // as Go calls it; arm is version 7
	Path    string
	SHA256  string // of the program that runs, in hex
	Refusal string // why it cannot be replaced, "" if it can
	Last    *ProgramChange
}

// ProgramChange is an attempt to replace a node's program.
type ProgramChange struct {
	From   string // the version before
	To     string
	SHA256 string // of the new program
	At     time.Time
	State  string // one of the constants below
	Why    string // it was taken back
}

// The states of a ProgramChange.
const (
	ProgramTried = "tried" // it is being watched whether the node comes up with it
	ProgramKept  = "kept"
	ProgramBack  = "back" // the node did not come up, and runs the one before
)

// ProgramPart is the answer to a part of a program.
type ProgramPart struct{ Size int64 } // of the program up to the part's end

// ProgramInstallRequest has a node run the program that has come.
type ProgramInstallRequest struct {
	SHA256   string        // of the whole program, in hex
	Patience time.Duration // how long the node may take to come up, before it runs the program of before again; 0: a minute
}

// Program is what the node runs.
func (c *Client) Program(ctx context.Context, node cluster.ID) (*Program, error) {
	out, _, err := read[*Program](ctx, c, ProgramRead.Path, Query{}.with("node_id", node.String()))
	return out, err
}

// SendProgram brings the node the next part of a program of which it has the bytes before from, and returns where the part ends. One that
// got no answer may be sent again.
func (c *Client) SendProgram(ctx context.Context, node cluster.ID, program []byte, from int) (int, error) {
	until := min(from+MaxBody, len(program))
	q := Query{}.with("node_id", node.String()).with("offset", strconv.Itoa(from))
	if _, err := c.Put(ctx, ProgramWrite.Path, q, bytes.NewReader(program[from:until]), nil); err != nil {
		return 0, err
	}
	return until, nil
}

// InstallProgram has the node run what was sent. It returns before the node has begun to.
func (c *Client) InstallProgram(ctx context.Context, node cluster.ID, req ProgramInstallRequest) error {
	_, err := c.Put(ctx, ProgramInstall.Path, Query{}.with("node_id", node.String()), req, nil)
	return err
}
