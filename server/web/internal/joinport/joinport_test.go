package joinport

import (
	"bytes"
	"encoding/json"
	"reflect"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
)

func FuzzJoinRequest(f *testing.F) {
	good, _ := json.Marshal(link.JoinRequest{Node: cluster.ID{1}, Name: "n", Role: pki.RoleClient, Token: "0102", Secret: []byte{1}})
	f.Add(good)
	f.Add([]byte(`{"Node": 3}`))
	f.Add([]byte(`{"Secret": "!"}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		requested, err := decodeJoinRequest(bytes.NewReader(text))
		if err != nil {
			return
		}
		text, err = json.Marshal(requested)
		if err != nil {
			t.Fatal(err)
		}
		if again, err := decodeJoinRequest(bytes.NewReader(text)); err != nil || !reflect.DeepEqual(again, requested) {
			t.Errorf("%+v became %+v, %v", requested, again, err)
		}
	})
}
