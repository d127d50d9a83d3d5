package ui

import (
	"encoding/json"
	"net/url"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// terminalPage is a shell in a task. The browser draws it with xterm.js, which no other page loads.
type terminalPage struct {
	allocRow
	Address string // of the instance's page
	Task    string // where the shell is, "" if no task runs
	Tasks   []string
	Line    string // address of the WebSocket to the shell
	Keys    []keyOption
}

// keyOption is one that keyboards on a screen lack.
type keyOption struct{ Name, Label, Sends string }

// screenKeys send what xterm does, but for ctrl: that changes the key after it.
var screenKeys = []keyOption{
	{"Esc", "Esc (Escape)", "\x1b"}, {"Tab", "", "\t"}, {"Ctrl", "Ctrl (applies to the next key)", "ctrl"},
	{"←", "Left", "\x1b[D"}, {"↑", "Up", "\x1b[A"}, {"↓", "Down", "\x1b[B"}, {"→", "Right", "\x1b[C"},
}

// shellCommand begins the best shell that a task has.
var shellCommand = []string{"/bin/sh", "-c", `TERM=xterm-256color; export TERM; for s in bash ash; do if command -v "$s" >/dev/null 2>&1; then exec "$s"; fi; done; exec /bin/sh`}

// terminalCSP is for the page of a terminal: xterm.js writes styles as it draws. Scripts come from here alone, as everywhere.
const terminalCSP = "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self'; connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"

func showTerminal(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	a, _, err := v.allocation(ctx)
	if err != nil {
		return err
	}
	if may, err := v.May(ctx, api.AllocExec, a.Namespace(), a.JobID()); err != nil {
		return err
	} else if !may {
		return cluster.Errorf(cluster.CodeForbidden, "Opening a terminal in job %s requires the alloc-exec capability.", a.JobID())
	}
	stub := api.StubOf(a)
	p := terminalPage{allocRow: newAllocRow(&stub), Address: api.AllocationPage(a.ID), Keys: screenKeys}
	requested, first := v.URL.Query().Get("task"), ""
	for i := range a.TaskStates {
		t := &a.TaskStates[i]
		if t.State != cluster.TaskRunning {
			continue
		}
		p.Tasks = append(p.Tasks, t.Name)
		if g := a.Group(); first == "" && g != nil && g.Task(t.Name) != nil && g.Task(t.Name).Lifecycle == nil {
			first = t.Name
		}
		if t.Name == requested {
			p.Task = requested
		}
	}
	switch {
	case p.Task != "" || len(p.Tasks) == 0:
	case first != "":
		p.Task = first
	default:
		p.Task = p.Tasks[0]
	}
	p.Line = p.Address + "/shell?" + url.Values{"task": {p.Task}, "namespace": {a.Namespace()}}.Encode()
	v.w.Header().Set("Content-Security-Policy", terminalCSP)
	return v.render("terminal", pageInfo{title: "Terminal in " + a.Name(), section: "jobs"}, p)
}

// openShell has the browser speak with a shell in the task, in the words of api.AllocCommand. Browsers open WebSockets for every site, and say for which.
func openShell(v *pageRequest) error {
	if err := checkSameOrigin(v.Request); err != nil {
		return err
	}
	id, err := v.allocID()
	if err != nil {
		return err
	}
	command, err := json.Marshal(shellCommand)
	if err != nil {
		return err
	}
	query := v.URL.Query()
	v.stream(v.Context(), v.w, api.AllocCommand.URL(id.String()), url.Values{"task": query["task"], "namespace": query["namespace"], "tty": {"true"}, "command": {string(command)}},
		"Connection", "Upgrade", "Sec-Websocket-Key", "Sec-Websocket-Version", "Sec-Websocket-Extensions")
	return nil
}

// terminalRoutes are the page of a terminal, and the way to its shell.
func (h *handler) terminalRoutes() {
	h.pages.Handle("GET /ui/allocations/{alloc}/terminal", h.pageHandler(showTerminal))
	h.pages.Handle("GET /ui/allocations/{alloc}/shell", h.pageHandler(openShell))
}
