package resolve

import (
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
)

// An empty shell variable must not match the only existing object.
func TestEmptyNameIsRejected(t *testing.T) {
	o, found := new(cli.Output), []PrefixMatch{{"web", []string{"web"}}}
	if id, err := MatchPrefix(o, "job", "", []string{"ID"}, found); cluster.CodeOf(err) != cluster.CodeInvalid {
		t.Errorf("a job: %q, %v; want CodeInvalid", id, err)
	}
	if id, err := MatchNameOrPrefix(o, "node", "", []string{"ID"}, found, []string{"n1"}); cluster.CodeOf(err) != cluster.CodeInvalid {
		t.Errorf("a node: %q, %v; want CodeInvalid", id, err)
	}
}

// A volume in another namespace has an empty name in the candidates, which must not match an empty
// shell variable.
func TestUnnamedVolumeDoesNotMatch(t *testing.T) {
	found := []PrefixMatch{{"8d3c1f7a", []string{"8d3c1f7a", "db"}}}
	for _, input := range []string{"", "8d", "db"} {
		if id, err := MatchNameOrPrefix(new(cli.Output), "volume", input, []string{"ID", "Name"}, found, []string{""}); cluster.CodeOf(err) != cluster.CodeNotFound {
			t.Errorf("%q resolves to %q, %v; want CodeNotFound", input, id, err)
		}
	}
}
