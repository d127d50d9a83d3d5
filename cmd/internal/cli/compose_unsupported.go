// This file lists the commands and flags of Docker Compose that `cluster compose` refuses.

package cli

import (
	"slices"
	"strings"
)

// UnsupportedUsage is a command of Docker Compose, or flags of one, and its alternative.
type UnsupportedUsage struct {
	Command string   // "" means every command that lacks the flag
	Flags   []string // none means the command itself
	Instead string   // an instruction, with commands in backquotes
}

// ComposeUnsupported is the source of the error messages, and of the list in the Compose guide.
var ComposeUnsupported = []UnsupportedUsage{
	{"attach", nil, "use `cluster compose logs -f SERVICE`, or `cluster compose exec SERVICE sh`"},
	{"bridge", nil, "use `cluster compose convert`, which writes job files"},
	{"commit", nil, "put the changes in a Dockerfile, and run `cluster compose build`"},
	{"export", nil, "use `cluster compose cp SERVICE:/ -`, which includes the volumes"},
	{"publish", nil, "use `docker compose publish`, which needs no cluster"},
	{"watch", nil, "run `cluster compose up --build` after each change"},

	{"", []string{"dry-run"}, "preview a deployment with `cluster compose up --dry-run`"},
	{"build", []string{"check", "print"}, "use `docker compose build` with this flag, which needs no cluster"},
	{"exec", []string{"privileged"}, "set `privileged` or `cap_add` in the service, or use `cluster compose run --cap-add NAME SERVICE`"},
	{"run", []string{"use-aliases"}, "start the command as a service with `cluster compose up SERVICE`"},
	{"up", []string{"renew-anon-volumes", "V"}, "run `cluster compose rm --stop --volumes SERVICE`, then `cluster compose up`"},
	{"up", []string{"watch", "w"}, "run `cluster compose up --build` after each change"},
}

// composeAlternative returns what to use instead of a command, such as "cluster compose up", or of its
// flag unless that is "". It returns "" if ComposeUnsupported has no such entry.
func composeAlternative(command, flag string) string {
	name, isCompose := strings.CutPrefix(command, "cluster "+ComposeCommandName+" ")
	for _, u := range ComposeUnsupported {
		sameFlag := slices.Contains(u.Flags, flag) || flag == "" && len(u.Flags) == 0
		if isCompose && sameFlag && (u.Command == name || u.Command == "") {
			return u.Instead
		}
	}
	return ""
}
