package server

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/pki"
)

// FuzzAdmission checks that no join request is admitted without a token.
func FuzzAdmission(f *testing.F) {
	good, _ := json.Marshal(Admission{Node: cluster.ID{1}, Name: "n", Role: pki.RoleClient, Token: "0102", Hash: []byte{1}})
	f.Add(good)
	f.Add([]byte(`{"Role": "server"}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		var a Admission
		if json.Unmarshal(text, &a) != nil {
			return
		}
		if swaps, err := decideJoin(joinState{}, &a, time.Unix(0, 0)); err == nil || swaps != nil {
			t.Errorf("%q was admitted without a token", text)
		}
	})
}
