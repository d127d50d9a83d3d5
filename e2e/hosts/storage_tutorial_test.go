//go:build linux

// This file runs the tutorial on guests with DRBD.

package hosts

import (
	"context"
	"slices"
	"strings"

	"github.com/cluster/cluster/e2e/internal/tutorial"
	"github.com/cluster/cluster/internal/timeutil"
)

const (
	// tutorialPrelude precedes each step. The guests cannot download packages, so they must have them.
	tutorialPrelude = `apt() { shift 2; dpkg -s "$@" >/dev/null; }; mkdir -p /root/notes; cd /root/notes` + "\n"
	tutorialVolume  = "notes_data-3a6eb0" // replaces ./data
)

// followTutorial runs the tutorial's steps for its three hosts, which are the guests a, b and c here.
// They have already joined a cluster, so the steps for the laptop are left to TestTutorial in e2e. They
// are not servers, so their root user needs a token.
func (c volumeSteps) followTutorial() {
	steps, err := tutorial.Read("../../docs/getting-started/database-failover.md")
	c.check(err)
	token := strings.TrimSpace(c.cli("acl token create -type management -t {{.SecretID}}"))
	names, first := strings.NewReplacer("first", "a", "second", "b", "third", "c"), c.named("a")
	var before volumeHosts
	for _, step := range steps {
		step.Text = names.Replace(step.Text)
		for i, line := range step.Expect {
			step.Expect[i] = names.Replace(line)
		}
		switch {
		case slices.Contains(step.Hosts, "laptop"):
		case strings.HasSuffix(step.Text, "\npoweroff -f\n"):
			before = c.awaitInSync(tutorialVolume)
			c.run(first, "sync /root/notes/compose.yaml /root/notes/.env") // for the last check
			c.inject("power-cut", c.named(names.Replace(step.Hosts[0])))
		default:
			for _, host := range step.Hosts {
				c.runTutorialStep(c.named(names.Replace(host)), token, step)
			}
		}
	}
	if before.primary != first || first.On() {
		c.t.Fatal("the tutorial did not switch off the node with the primary replica")
	}

	// The page also promises that the database stays where it is, and that `up` needs no flags.
	c.heal()
	if after := c.awaitInSync(tutorialVolume); after.primary != before.secondary || after.secondary != first {
		c.t.Fatalf("the replicas are on %s and %s, want %s and %s", after.primary.name, after.secondary.name, before.secondary.name, first.name)
	}
	c.runTutorialStep(first, token, tutorial.Step{Text: "cluster compose up --dry-run", Expect: []string{`Project "notes" is up to date`}, Poll: true})
	c.await("the removal of the project", func(context.Context) error { // refused while a busy guest counts as lost
		_, err := c.tryCLI("compose -p notes down -v -yes")
		return err
	})
}

func (c volumeSteps) runTutorialStep(g *guest, token string, step tutorial.Step) {
	c.t.Helper()
	var output string
	run := func(ctx context.Context) (err error) {
		if output, err = g.Run(ctx, "export CLUSTER_TOKEN="+token+"; "+tutorialPrelude+step.Script()); err != nil {
			return err
		}
		return step.Match(output)
	}
	if step.Poll {
		c.await("the expected output", func(ctx context.Context) error {
			err := run(ctx)
			if err != nil {
				timeutil.Sleep(ctx, pollInterval)
			}
			return err
		})
	} else if err := run(c.context()); err != nil {
		c.t.Fatalf("%v\n%s", err, output)
	}
	c.logf("line %d on %s:\n%s", step.Line, g.name, output)
}
