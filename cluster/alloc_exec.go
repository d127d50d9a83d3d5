package cluster

// TerminalSize is how large a person's terminal is, in characters.
type TerminalSize struct {
	Height int `json:"height,omitempty"`
	Width  int `json:"width,omitempty"`
}

// ExecInput is one message to a command that runs in a task, over a WebSocket. One without fields says that somebody is still there.
type ExecInput struct {
	Stdin   *ExecBytes    `json:"stdin,omitempty"`
	TTYSize *TerminalSize `json:"tty_size,omitempty"`
}

// ExecOutput is one message from it. The last has Exited; or Error, if the command could not be run.
type ExecOutput struct {
	Stdout *ExecBytes  `json:"stdout,omitempty"`
	Stderr *ExecBytes  `json:"stderr,omitempty"`
	Exited bool        `json:"exited,omitempty"`
	Result *ExecResult `json:"result,omitempty"` // of a command that has ended
	// Error is all that Close's reason has no room for. Existing clients do not look at it.
	Error *ExecError `json:"error,omitempty"`
}

// ExecBytes is a piece of a stream, or its end.
type ExecBytes struct {
	Data  []byte `json:"data,omitempty"`
	Close bool   `json:"close,omitempty"`
}

// ExecResult is how a command ended.
type ExecResult struct {
	ExitCode int `json:"exit_code"`
}

// ExecError is why a command could not be run.
type ExecError struct {
	Code Code   `json:"code,omitempty"`
	Text string `json:"text"`
}
