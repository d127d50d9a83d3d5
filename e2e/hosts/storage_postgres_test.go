//go:build linux

package hosts

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/e2e/internal/vm"
	"github.com/cluster/cluster/internal/timeutil"
)

// TestStoragePostgreSQL converts the volume of a Compose project, and fails its database over and back.
// A client on the third node finds the database by name, and commits rows throughout. Before
// that, the same hosts follow the tutorial.
func TestStoragePostgreSQL(t *testing.T) {
	t.Parallel()
	s := shopProject{volumeSteps{newStorageCluster(t, vm.System(*guestSystem), 3)}}
	const files = "-f shop/compose.yaml -f shop/replicated.yaml"
	s.pushImage("postgres", "17")
	s.step("tutorial", s.followTutorial)
	s.step("local", func() {
		vm.RunTool(s.t, "cp", "-r", "e2e/hosts/testdata/storage/shop", s.dir)
		s.cli("compose -f shop/compose.yaml up")
		s.query(`CREATE TABLE IF NOT EXISTS orders (id uuid PRIMARY KEY DEFAULT gen_random_uuid());
			CREATE TABLE IF NOT EXISTS products AS SELECT generate_series(1, 500) AS id`)
	})
	s.step("convert", func() {
		if out := s.cli("compose %s up", files); !strings.Contains(out, "Convert volume shop_data to a replicated one") {
			s.t.Fatalf("the plan does not show the conversion:\n%s", out)
		}
		s.checkProducts()
		s.check(os.WriteFile(filepath.Join(s.dir, "shop/.env"), []byte("CLIENT_NODE="+s.awaitInSync("shop_data").spare.name), 0o644))
		s.cli("compose %s -f shop/client.yaml up", files)
	})
	s.step("fail-over", s.cutPower)
	s.step("fail-back", s.cutPower)
	s.step("compare", func() {
		s.cli("volume compare shop_data")
		s.checkOrders()
	})
}

// shopProject is the Compose project in testdata/storage/shop.
type shopProject struct{ volumeSteps }

func (s shopProject) query(sql string) string {
	s.t.Helper()
	out, err := s.server().CLI(s.context(), "compose", "-p", "shop", "exec", "-T", "db", "psql", "-U", "postgres", "-tAc", sql)
	s.check(err)
	return strings.TrimSpace(out)
}

// cutPower fails the database over, and lets the old primary return.
func (s shopProject) cutPower() {
	v := s.awaitInSync("shop_data")
	s.awaitCommit(func(c commit) bool { return time.Since(c.at) < 5*time.Second })
	cut := time.Now()
	s.inject("power-cut", v.primary)
	first := s.awaitCommit(func(c commit) bool { return c.serverStart.After(cut) })
	s.logf("after the power cut, PostgreSQL started in %v, and the client's first commit took %v",
		first.serverStart.Sub(cut).Round(time.Second/10), first.at.Sub(cut).Round(time.Second/10))
	s.checkOrders()
	s.checkProducts()
	s.heal()
	if after := s.awaitInSync("shop_data"); after.primary != v.secondary || after.secondary != v.primary {
		s.t.Fatalf("the replicas are on %s and %s, want %s and %s", after.primary.name, after.secondary.name, v.secondary.name, v.primary.name)
	}
}

// commit is a transaction that the database has acknowledged to the client.
type commit struct {
	row             string
	at, serverStart time.Time
}

// commits parses the client's log.
func (s shopProject) commits(ctx context.Context) (all []commit, err error) {
	log, err := s.server().CLI(ctx, "compose", "-p", "shop", "logs", "-no-log-prefix", "client")
	parseTime := func(text string) time.Time {
		seconds, parseErr := strconv.ParseFloat(text, 64)
		err = errors.Join(err, parseErr)
		return time.UnixMilli(int64(seconds * 1000))
	}
	for line := range strings.Lines(log) {
		if fields := strings.Split(strings.TrimSpace(line), "|"); len(fields) == 3 {
			all = append(all, commit{fields[0], parseTime(fields[1]), parseTime(fields[2])})
		}
	}
	return all, err
}

// awaitCommit returns the first commit that matches.
func (s shopProject) awaitCommit(match func(commit) bool) (first commit) {
	s.t.Helper()
	s.await("a commit", func(ctx context.Context) error {
		all, err := s.commits(ctx)
		for _, first = range all {
			if match(first) {
				return nil
			}
		}
		timeutil.Sleep(ctx, pollInterval)
		return errors.Join(err, fmt.Errorf("the last of %d is %+v", len(all), first))
	})
	return first
}

// checkProducts requires the rows from before the conversion.
func (s shopProject) checkProducts() {
	s.t.Helper()
	if sum := s.query("SELECT sum(id) FROM products"); sum != "125250" {
		s.t.Fatalf("the sum of the products is %s", sum)
	}
}

// checkOrders requires the rows of all acknowledged commits.
func (s shopProject) checkOrders() {
	s.t.Helper()
	acknowledged, err := s.commits(s.context())
	s.check(err)
	stored := s.query("SELECT id FROM orders")
	for _, c := range acknowledged {
		if !strings.Contains(stored, c.row) {
			s.t.Fatalf("the row %s, committed at %v, is lost", c.row, c.at)
		}
	}
	s.logf("the database has all %d acknowledged rows", len(acknowledged))
}
