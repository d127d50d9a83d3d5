package e2e

import (
	"flag"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/internal/testhost"
)

var eventsTime = flag.Duration("events.time", 25*time.Second, "how long TestEventStreamSurvivesServerLoss goes on")

// TestEventStreamSurvivesServerLoss reads the event stream with Nomad's Go client while three
// servers are killed in turn.
func TestEventStreamSurvivesServerLoss(t *testing.T) {
	testhost.Slow(t)
	endToEnd(t)
	w := tempEnv(t)
	servers := []string{"one", "two", "three"}
	var addresses []string
	for i, name := range servers {
		var flags []string
		if i > 0 {
			out, errs, err := w.run("join-token", "server")
			if err != nil {
				t.Fatalf("%v: %s", err, errs)
			}
			flags = []string{"-join", strings.TrimSpace(out)}
		}
		if err := w.launch(name, flags...); err != nil {
			t.Fatal(err)
		}
		if err := w.awaitReady(); err != nil {
			t.Fatal(err)
		}
		addresses = append(addresses, "unix://"+w.socket(name))
	}
	if err := w.wait("three voters", func() bool {
		out, _, err := w.run("operator", "raft", "list-peers")
		return err == nil && strings.Count(out, "true") >= 3
	}); err != nil {
		out, errs, _ := w.run("operator", "raft", "list-peers")
		t.Fatalf("%v: %s%s", err, out, errs)
	}
	test := nestedTests{ // compile before any server is killed, because nothing reads meanwhile
		dir: "nomadapi", run: "^TestEventStreamSurvivesServerLoss$",
		env: []string{"CLUSTER_ADDRS=" + strings.Join(addresses, " "), "CLUSTER_CHURN=" + eventsTime.String()},
	}.command(t)
	done := make(chan error, 1)
	var output []byte
	go func() {
		out, err := test.CombinedOutput()
		output = out
		done <- err
	}()
	next := time.NewTicker(6 * time.Second)
	defer next.Stop()
	for kills := 0; ; kills++ {
		select {
		case err := <-done:
			reportNested(t, test, output, err)
			return
		case <-next.C:
			if kills < 4 || kills%8 == 0 {
				if err := w.crash(servers[kills%len(servers)], "agent"); err != nil {
					t.Log(err) // it is restarting
				}
			}
		}
	}
}
