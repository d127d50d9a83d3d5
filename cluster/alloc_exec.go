// This file defines the WebSocket messages of alloc exec.

package cluster

// TerminalSize is the size of a terminal, in characters.
type TerminalSize struct {
	Height int `json:"height,omitempty"`
	Width  int `json:"width,omitempty"`
}

// ExecInput is one WebSocket message to a command that runs in a task. An empty message is a
// keepalive.
type ExecInput struct {
	Stdin   *ExecBytes    `json:"stdin,omitempty"`
	TTYSize *TerminalSize `json:"tty_size,omitempty"`
}

// ExecOutput is one message from the command. The last one has Exited set, or Error if the command
// could not be run.
type ExecOutput struct {
	Stdout *ExecBytes  `json:"stdout,omitempty"`
	Stderr *ExecBytes  `json:"stderr,omitempty"`
	Exited bool        `json:"exited,omitempty"`
	Result *ExecResult `json:"result,omitempty"` // set when the command has exited
	// Error holds the details that do not fit in the WebSocket close reason. Nomad clients ignore
	// it.
	Error *ExecError `json:"error,omitempty"`
}

// ExecBytes is a chunk of a stream, or its end.
type ExecBytes struct {
	Data  []byte `json:"data,omitempty"`
	Close bool   `json:"close,omitempty"`
}

// ExecResult is the exit status of a command.
type ExecResult struct {
	ExitCode int `json:"exit_code"`
}

// ExecError explains why a command could not be run.
type ExecError struct {
	Code Code   `json:"code,omitempty"`
	Text string `json:"text"`
}
