package agent

import (
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// EnvJoin is where a join token may stand instead of on the command line.
const EnvJoin = "CLUSTER_JOIN"

// maxTokenFileSize bounds what is read of a token's file.
const maxTokenFileSize = 64 << 10

// JoinSource is where the join token of an agent's first start is. The token is read when it is needed: later starts need
// none, and its file may be gone by then.
type JoinSource struct {
	Spec  string    // TOKEN, @FILE or -; "" for none
	Stdin io.Reader // for -
}

// isExposed reports whether others see the token in the list of processes, or this process's children in their environment.
func (s JoinSource) isExposed(getenv func(string) string) bool {
	return getenv(EnvJoin) != "" || s.Spec != "" && s.Spec != "-" && !strings.HasPrefix(s.Spec, "@")
}

// read is the token's text.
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

// withoutJoinFlag is a command line without its flag -join: what starts the agent again once it has the token.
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
