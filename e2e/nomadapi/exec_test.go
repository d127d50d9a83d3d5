package nomadapi

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/url"
	"os"
	"strings"
	"testing"

	"github.com/gorilla/websocket"
	"github.com/hashicorp/nomad/api"
)

// TestAllocExec runs commands with and without a terminal, and as a job action.
func TestAllocExec(t *testing.T) {
	client := connect(t)
	id := fmt.Sprintf("nomadapi-exec/%d", os.Getpid())
	job := counterJob(id)
	task := job.TaskGroups[0].Tasks[0]
	task.Env = map[string]string{"GREETING": "hello"}
	task.Actions = []*api.Action{{Name: "greet", Command: "/bin/sh", Args: []string{"-c", "echo $GREETING; exit 4"}}}
	if _, _, err := client.Jobs().Register(job, nil); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Jobs().Deregister(id, true, nil) })
	alloc := waitRunning(t, client, id)
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()

	var out, errs bytes.Buffer
	sizes := make(chan api.TerminalSize, 1)
	status, err := client.Allocations().Exec(ctx, alloc, "main", false, []string{"/bin/sh", "-c", "cat; echo oops >&2; exit 3"},
		strings.NewReader("a b\n"), &out, &errs, sizes, nil)
	if err != nil || status != 3 || out.String() != "a b\n" || errs.String() != "oops\n" {
		t.Errorf("exec: %d, %v, %q, %q; want 3, \"a b\" and \"oops\"", status, err, &out, &errs)
	}

	out.Reset()
	sizes <- api.TerminalSize{Height: 33, Width: 10_000}
	typing, keys := io.Pipe()
	defer keys.Close()
	const size = `until [ "$(stty size)" = "33 10000" ]; do sleep 0.05; done; stty size` // the size arrives after the command has started
	status, err = client.Allocations().Exec(ctx, alloc, "main", true, []string{"/bin/sh", "-c", size}, typing, &out, &errs, sizes, nil)
	if err != nil || status != 0 || strings.TrimSpace(out.String()) != "33 10000" {
		t.Errorf("a terminal: %d, %v, %q; want 0 and \"33 10000\"", status, err, &out)
	}

	if status, err = client.Allocations().Exec(ctx, alloc, "main", false, []string{"no-such-program"}, strings.NewReader(""), &out, &errs, sizes, nil); err == nil || !strings.Contains(err.Error(), "no-such-program") {
		t.Errorf("missing executable: %d, %v; want an error that names it", status, err)
	}

	var actions []struct{ Name, TaskName, TaskGroupName string }
	_, err = client.Raw().Query("/v1/job/"+url.PathEscape(id)+"/actions", &actions, nil)
	if err != nil || len(actions) != 1 || actions[0].Name != "greet" || actions[0].TaskName != "main" || actions[0].TaskGroupName != "app" {
		t.Errorf("actions: %+v, %v; want only greet", actions, err)
	}
	out.Reset()
	status, err = client.Jobs().ActionExec(ctx, alloc, id, "main", false, nil, "greet", strings.NewReader(""), &out, &errs, sizes, nil)
	if err != nil || status != 4 || out.String() != "hello\n" {
		t.Errorf("an action: %d, %v, %q; want 4 and \"hello\"", status, err, &out)
	}
}

// TestExecWithTokenInWebSocket acts like a browser, which cannot set headers and sends its token in
// the first message.
func TestExecWithTokenInWebSocket(t *testing.T) {
	client, id := connect(t), fmt.Sprintf("nomadapi-page/%d", os.Getpid())
	if _, _, err := client.Jobs().Register(counterJob(id), nil); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Jobs().Deregister(id, true, nil) })
	alloc := waitRunning(t, client, id)
	name := uniqueName("exec")
	createPolicy(t, client, name, `namespace "default" { capabilities = ["alloc-exec", "read-job"] }`)
	able := createToken(t, client, &api.ACLToken{Type: "client", Policies: []string{name}})
	blind := uniqueName("blind")
	createPolicy(t, client, blind, `namespace "default" { capabilities = ["read-job"] }`)
	unable := createToken(t, client, &api.ACLToken{Type: "client", Policies: []string{blind}})

	open := func(secret string) *websocket.Conn {
		t.Helper()
		target := strings.Replace(client.Address(), "http", "ws", 1) + "/v1/client/allocation/" + alloc.ID + "/exec?ws_handshake=true&task=main&tty=false&command=" +
			url.QueryEscape(`["/bin/sh","-c","cat; exit 6"]`)
		conn, _, err := websocket.DefaultDialer.DialContext(t.Context(), target, nil)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		if err := conn.WriteJSON(map[string]any{"version": 1, "auth_token": secret}); err != nil {
			t.Fatal(err)
		}
		return conn
	}
	conn := open(able.SecretID)
	for _, text := range []string{`{"stdin":{"data":"aGkK"}}`, `{"stdin":{"close":true}}`} {
		if err := conn.WriteMessage(websocket.TextMessage, []byte(text)); err != nil {
			t.Fatal(err)
		}
	}
	var output string
	for !strings.Contains(output, "exited") {
		_, text, err := conn.ReadMessage()
		if err != nil {
			t.Fatalf("after %s: %v", output, err)
		}
		output += string(text) + "\n"
	}
	if !strings.Contains(output, `{"stdout":{"data":"aGkK"}}`) || !strings.Contains(output, `"exit_code":6`) {
		t.Errorf("frames = %s, want the output and exit code 6", output)
	}
	_, _, err := open(unable.SecretID).ReadMessage()
	if !websocket.IsCloseError(err, websocket.ClosePolicyViolation) || !strings.Contains(err.Error(), "Permission denied") {
		t.Errorf("token without permission: error = %v, want \"Permission denied\"", err)
	}
}
