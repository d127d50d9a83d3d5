package fingerprint

import (
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestFirewallWarningIsSetAndCleared(t *testing.T) {
	clean := &cluster.Node{Attributes: map[string]string{}}
	warned, changed := WithAttribute(clean, cluster.AttributeFirewallWarning, "blocked")
	if !changed || warned.Attributes[cluster.AttributeFirewallWarning] != "blocked" || len(clean.Attributes) != 0 {
		t.Errorf("set: %v, %v; the original has %v; want the warning only on the copy", warned.Attributes, changed, clean.Attributes)
	}
	if _, changed := WithAttribute(warned, cluster.AttributeFirewallWarning, "blocked"); changed {
		t.Error("the same warning is a change")
	}
	if cleared, changed := WithAttribute(warned, cluster.AttributeFirewallWarning, ""); !changed || len(cleared.Attributes) != 0 {
		t.Errorf("cleared: %v, %v; want no attributes, true", cleared.Attributes, changed)
	}
}
