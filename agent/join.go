// This file reads the join token from a flag, a file or stdin.

package agent

import (
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// EnvJoin is the environment variable that can hold the join token instead of the -join flag.
const EnvJoin = "CLUSTER_JOIN"

// maxTokenFileSize limits how much of a token file is read, in bytes.
const maxTokenFileSize = 64 << 10

// JoinSource says where to find the join token for an agent's first start. The token is read only
// when needed: later starts need none, and its file may be gone by then.
type JoinSource struct {
	Spec  string // TOKEN, @FILE, "-" for Stdin, or empty for none
	Stdin io.Reader
}

// isExposed reports whether the token is visible in the process list or in the environment of child
// processes.
func (s JoinSource) isExposed(getenv func(string) string) bool {
	return getenv(EnvJoin) != "" || s.Spec != "" && s.Spec != "-" && !strings.HasPrefix(s.Spec, "@")
}

// read returns the token.
func (s JoinSource) read() (string, error) {
	switch file, isFile := strings.CutPrefix(s.Spec, "@"); {
	case isFile:
		f, err := os.Open(file)
		if err != nil {
			return "", fmt.Errorf("read join token: %w", err)
		}
		defer f.Close()
		return readToken(f)
	case s.Spec == "-":
		return readToken(s.Stdin)
	}
	return s.Spec, nil
}

func readToken(from io.Reader) (string, error) {
	text, err := io.ReadAll(io.LimitReader(from, maxTokenFileSize))
	if err == nil {
		text, err = cluster.Text(text)
	}
	if err != nil {
		return "", fmt.Errorf("read join token: %w", err)
	}
	return string(text), nil
}

// withoutJoinFlag removes the -join flag from a command line, for restarting the agent after the
// token is saved.
func withoutJoinFlag(args []string) []string {
	var delay []string
	for i := 0; i < len(args); i++ {
		name := strings.TrimPrefix(strings.TrimPrefix(args[i], "-"), "-")
		switch {
		case args[i] == "--":
			return append(delay, args[i:]...)
		case strings.HasPrefix(args[i], "-") && name == "join":
			i++
		case strings.HasPrefix(args[i], "-") && strings.HasPrefix(name, "join="):
		default:
			delay = append(delay, args[i])
		}
	}
	return delay
}
