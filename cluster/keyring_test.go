package cluster

import (
	"bytes"
	"reflect"
	"strings"
	"testing"
)

func TestKeyringRotatesInThreeStages(t *testing.T) {
	a, b := bytes.Repeat([]byte{1}, KeyringKeySize), bytes.Repeat([]byte{2}, KeyringKeySize)
	ring := Keyring{Version: 7, Keys: [][]byte{a}}
	if _, ok := ring.Next(); ok {
		t.Error("Next advanced a keyring that is not rotating")
	}
	ring, ok := ring.Rotate(b)
	if _, again := ring.Rotate(a); !ok || again {
		t.Errorf("rotated %v, again %v; want true, false", ok, again)
	}
	var prefixes string
	for ; ok; ring, ok = ring.Next() {
		if !ring.Valid() {
			t.Errorf("%+v is not valid", ring)
		}
		for _, k := range ring.Keys {
			prefixes += string('a' + rune(k[0]) - 1)
		}
		prefixes += " "
	}
	if prefixes != "ab ba b " || ring.Version != 10 {
		t.Errorf("rotation stages %q, version %d; want \"ab ba b \" and 10", prefixes, ring.Version)
	}
	for _, bad := range []Keyring{{}, {Version: 1}, {Keys: [][]byte{a}}, {Version: 1, Keys: [][]byte{a[:31]}}, {Version: 1, Keys: [][]byte{a, b, a}}} {
		if bad.Valid() {
			t.Errorf("invalid keyring %+v was accepted", bad)
		}
	}
}

func TestKeyringChangesByHand(t *testing.T) {
	key := func(letter byte) []byte { return bytes.Repeat([]byte{letter}, KeyringKeySize) }
	ring := Keyring{Version: 1, Keys: [][]byte{key('a')}}
	for _, step := range []struct {
		edit          func(Keyring, []byte) (Keyring, error)
		key           byte
		want, refusal string
	}{
		{Keyring.Use, 'b', "a", "install it first"},
		{Keyring.Remove, 'a', "a", "primary key"},
		{Keyring.Remove, 'b', "a", ""},
		{Keyring.Install, 'b', "ab", ""},
		{Keyring.Install, 'b', "ab", ""},
		{Keyring.Install, 'c', "ab", "maximum of two keys"},
		{Keyring.Use, 'b', "ba", ""},
		{Keyring.Use, 'b', "ba", ""},
		{Keyring.Remove, 'a', "b", ""},
	} {
		next, err := step.edit(ring, key(step.key))
		got := ""
		for _, k := range next.Keys {
			got += string(k[0])
		}
		if got != step.want || (err != nil) != (step.refusal != "") || err != nil && !strings.Contains(err.Error(), step.refusal) {
			t.Fatalf("key %c: got %q and %v, want %q and %q", step.key, got, err, step.want, step.refusal)
		}
		if changed := !reflect.DeepEqual(next.Keys, ring.Keys); changed != (next.Version > ring.Version) || !next.Valid() {
			t.Errorf("%q has version %d after %d, want a valid keyring, newer only if its keys changed", got, next.Version, ring.Version)
		}
		if _, advances := next.Next(); advances {
			t.Errorf("%q would advance without the operator", got)
		}
		ring = next
	}
	rotating, _ := ring.Rotate(key('c'))
	for _, edit := range []func(Keyring, []byte) (Keyring, error){Keyring.Use, Keyring.Remove} {
		if _, err := edit(rotating, key('c')); err != errKeyringRotating {
			t.Errorf("during a rotation: %v, want errKeyringRotating", err)
		}
	}
}
