// This file implements the web terminal.

package ui

import (
	"encoding/json"
	"net/url"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// terminalPage is a shell in a task. It uses xterm.js, which no other page loads.
type terminalPage struct {
	allocRow
	Address   string // URL of the allocation's page
	Task      string // the shell's task, or "" if none is running
	Tasks     []logChoice
	InProject bool
	Command   string // opens the same shell with the CLI
	Line      string // URL of the shell's WebSocket
	Keys      []keyOption
}

// keyOption is an on-screen key or a signal that the user can send.
type keyOption struct{ Name, Label, Sends string }

// screenKeys are the keys that touch keyboards lack. They send xterm's sequences, except Ctrl,
// which modifies the next key.
var screenKeys = []keyOption{
	{"Esc", "Esc (Escape)", "\x1b"}, {"Tab", "", "\t"}, {"Ctrl", "Ctrl (applies to the next key)", "ctrl"},
	{"←", "Left", "\x1b[D"}, {"↑", "Up", "\x1b[A"}, {"↓", "Down", "\x1b[B"}, {"→", "Right", "\x1b[C"},
}

// shellCommand starts the best shell that a task has.
var shellCommand = []string{"/bin/sh", "-c", `TERM=xterm-256color; export TERM; for s in bash ash; do if command -v "$s" >/dev/null 2>&1; then exec "$s"; fi; done; exec /bin/sh`}

// terminalCSP also allows inline styles, which xterm.js writes. Scripts stay limited to this
// origin.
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
		return cluster.Errorf(cluster.CodeForbidden, "Opening a terminal in %s requires the alloc-exec capability.", jobName(a.Job))
	}
	stub := api.StubOf(a)
	p := terminalPage{allocRow: newAllocRow(&stub), Address: api.AllocationPage(a.ID), Keys: screenKeys}
	requested, first := v.URL.Query().Get("task"), ""
	for i := range a.TaskStates {
		t := &a.TaskStates[i]
		if t.State != cluster.TaskRunning {
			continue
		}
		p.Tasks = append(p.Tasks, logChoice{taskLabel(a, t.Name), t.Name})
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
		p.Task = p.Tasks[0].Value
	}
	p.Command = "cluster alloc exec " + a.ID.String() + " sh"
	if p.InProject = a.Job.ProjectName() != ""; p.InProject {
		p.Name = a.ContainerName(p.Task)
		p.Command = everydayCommand("exec", a.Namespace(), p.Name) + " sh"
	}
	p.Line = p.Address + "/shell?" + url.Values{"task": {p.Task}, "namespace": {a.Namespace()}}.Encode()
	v.w.Header().Set("Content-Security-Policy", terminalCSP)
	return v.render("terminal", pageInfo{title: "Terminal in " + p.Name, section: sectionOf(a.Job)}, p)
}

// openShell connects the browser's WebSocket to api.AllocCommand. It checks the origin, because any
// site can open a WebSocket.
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

func (h *handler) terminalRoutes() {
	h.pages.Handle("GET /ui/allocations/{alloc}/terminal", h.pageHandler(showTerminal))
	h.pages.Handle("GET /ui/allocations/{alloc}/shell", h.pageHandler(openShell))
}
