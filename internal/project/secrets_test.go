package project

import (
	"maps"
	"testing"
)

func TestOnlyOwnSecretItemsAreRemoved(t *testing.T) {
	users := map[string]string{"external": "x"}
	first := MergeOwnItems(users, map[string]string{"A": "1", "B": "2"}, false)
	during := MergeOwnItems(first, map[string]string{"A": "3"}, false)
	after := MergeOwnItems(during, map[string]string{"A": "3"}, true)
	if during["B"] != "2" || !maps.Equal(after, map[string]string{"external": "x", "A": "3", ownItemsKey: "A"}) {
		t.Errorf("during an update %v, after it %v", during, after)
	}
	if left := MergeOwnItems(during, nil, true); !maps.Equal(left, users) {
		t.Errorf("down leaves %v", left)
	}
}
