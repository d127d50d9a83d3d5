package vars

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// fakeSealer stands in for a CA key that a test can remove or replace.
type fakeSealer struct{ key byte }

func (s *fakeSealer) SealSecret(purpose string, secret []byte) ([]byte, error) {
	if s.key == 0 {
		return nil, cluster.Errorf(cluster.CodeUnavailable, "no key yet")
	}
	sealed := append([]byte{s.key}, purpose...)
	for _, b := range secret {
		sealed = append(sealed, b^s.key)
	}
	return sealed, nil
}

func (s *fakeSealer) OpenSecret(purpose string, sealed []byte) ([]byte, error) {
	if s.key == 0 {
		return nil, cluster.Errorf(cluster.CodeUnavailable, "no key yet")
	}
	text, ok := bytes.CutPrefix(sealed, append([]byte{s.key}, purpose...))
	if !ok {
		return nil, errors.New("sealed by another authority")
	}
	secret := make([]byte, len(text))
	for i, b := range text {
		secret[i] = b ^ s.key
	}
	return secret, nil
}

// testStore is a state store with one server's keys.
type testStore struct {
	t      *testing.T
	store  *state.Store
	index  uint64
	sealer *fakeSealer
	keys   *Keys
}

func newTestStore(t *testing.T) *testStore {
	w := &testStore{t: t, store: state.New(), index: 10, sealer: &fakeSealer{7}}
	w.restart()
	return w
}

// restart clears the cached keys.
func (s *testStore) restart() { s.keys = &Keys{Safe: s.sealer} }

func (s *testStore) apply(swaps ...state.MetaSwap) {
	s.t.Helper()
	text, err := state.Encode(&state.SwapMeta{At: 1, Swaps: swaps})
	if err != nil {
		s.t.Fatal(err)
	}
	s.index++
	if results, err := s.store.Apply(s.index, text); err != nil || results[0].Err != nil {
		s.t.Fatal(err, results)
	}
}

func (s *testStore) put(namespace, path string, items map[string]string) {
	s.t.Helper()
	sn := s.store.Snapshot()
	r := &Record{Namespace: namespace, Path: path}
	swaps, err := s.keys.Seal(sn, r, items, 5)
	if err != nil {
		s.t.Fatal(err)
	}
	swap, err := Put(sn, r)
	if err != nil {
		s.t.Fatal(err)
	}
	s.apply(append(swaps, swap)...)
}

func (s *testStore) get(path string) (map[string]string, error) {
	v, err := Get(s.store.Snapshot(), s.keys.Open, "default", path)
	if v == nil {
		return nil, err
	}
	return v.Items, err
}

func TestItemsAreEncryptedAtRest(t *testing.T) {
	w := newTestStore(t)
	items := map[string]string{"password": "hunter2 \n\x00\"", "empty": ""}
	w.put("default", "app/db", items)
	w.restart()
	if got, err := w.get("app/db"); err != nil || !maps.Equal(got, items) {
		t.Fatalf("got %q, %v; want %q", got, err, items)
	}
	if got, err := w.get("app"); got != nil || err != nil {
		t.Errorf("missing variable: %q, %v; want nil", got, err)
	}
	for key, text := range w.store.Snapshot().Metas("") {
		if bytes.Contains(text, []byte("hunter2")) || bytes.Contains(text, []byte("password")) {
			t.Errorf("%s shows the items: %q", key, text)
		}
	}
}

func TestItemsAreBoundToPath(t *testing.T) {
	w := newTestStore(t)
	w.put("default", "a", map[string]string{"x": "secret of a"})
	r, _ := Find(w.store.Snapshot(), "default", "a")
	r.Path = "b"
	swap, _ := Put(w.store.Snapshot(), r)
	w.apply(swap)
	if got, err := w.get("b"); err == nil || got != nil || strings.Contains(err.Error(), "secret of a") {
		t.Errorf("a ciphertext at another path gave %q, %v; want an error", got, err)
	}
}

func TestMissingCAKey(t *testing.T) {
	w := newTestStore(t)
	w.put("default", "a", map[string]string{"x": "1"})
	w.sealer.key = 0
	w.restart()
	if _, err := w.get("a"); cluster.CodeOf(err) != cluster.CodeUnavailable {
		t.Errorf("read without the CA key: error = %v, want CodeUnavailable", err)
	}
	if _, err := w.keys.Seal(w.store.Snapshot(), &Record{}, nil, 5); cluster.CodeOf(err) != cluster.CodeUnavailable {
		t.Errorf("encrypt without the CA key: error = %v, want CodeUnavailable", err)
	}
	w.sealer.key = 9 // with another CA, old variables are lost but new ones work
	if _, err := w.get("a"); err == nil {
		t.Error("another CA's key decrypted the variable")
	}
	w.put("default", "b", map[string]string{"x": "2"})
	if got, err := w.get("b"); err != nil || got["x"] != "2" {
		t.Errorf("got %q, %v; want x = 2", got, err)
	}
}

func TestListsAndWatchKeys(t *testing.T) {
	w := newTestStore(t)
	for _, path := range []string{"app/db", "app/db/replica", "app-2/db", "web"} {
		w.put("default", path, map[string]string{"at": path})
	}
	w.put("shop", "app/db", map[string]string{"at": "shop"})
	list := func(namespace, prefix string) string {
		var paths []string
		for v, err := range List(w.store.Snapshot(), w.keys.Open, namespace, prefix) {
			if err != nil || v.Items["at"] == "" {
				t.Fatal(err, v)
			}
			paths = append(paths, v.Namespace+":"+v.Path)
		}
		return strings.Join(paths, " ")
	}
	for _, test := range []struct{ namespace, prefix, want string }{
		{"default", "", "default:app-2/db default:app/db default:app/db/replica default:web"},
		{"default", "app/d", "default:app/db default:app/db/replica"},
		{"*", "app/", "default:app/db default:app/db/replica shop:app/db"},
		{"other", "", ""},
	} {
		if got := list(test.namespace, test.prefix); got != test.want {
			t.Errorf("%s %q: got %s, want %s", test.namespace, test.prefix, got, test.want)
		}
	}
	before := w.store.Snapshot()
	w.put("default", "app/new", map[string]string{"at": "x"})
	for key, changes := range map[state.Key]bool{
		PrefixKey("default", "app/n"): true, PrefixKey("default", ""): true, PrefixKey("*", "web"): true, PathKey("default", "app/new"): true,
		PrefixKey("default", "app-2/"): false, PrefixKey("shop", ""): false, PathKey("default", "web"): false,
	} {
		if changed := w.store.Snapshot().KeyIndex(key) > before.KeyIndex(key); changed != changes {
			t.Errorf("%v changed: %v, want %v", key, changed, changes)
		}
	}
}

// TestLocksExpireUnlessRenewed steps two locks through time.
func TestLocksExpireUnlessRenewed(t *testing.T) {
	var r Renewals
	lock := func(id string, lost bool) *Record {
		return &Record{Path: id, Lock: &Lock{ID: id, TTL: 10 * time.Second, Delay: 5 * time.Second, Lost: lost}}
	}
	at := func(second int) time.Time { return time.Unix(int64(second), 0) }
	step := func(second int, held []*Record, want string, next int) {
		t.Helper()
		due, again := r.Due(held, at(second))
		var got []string
		for _, record := range due {
			got = append(got, fmt.Sprintf("%s lost=%v", record.Path, record.Lock != nil))
		}
		if strings.Join(got, ", ") != want || next > 0 && !again.Equal(at(next)) {
			t.Errorf("at %d: %q, next at %d; want %q, %d", second, got, again.Unix(), want, next)
		}
	}
	both := []*Record{lock("a", false), lock("b", false)}
	step(100, both, "", 110) // regardless of their age under an earlier leader
	if !r.Renew("b", at(108)) {
		t.Error("lock b was not renewed")
	}
	step(110, both, "a lost=true", 118)
	if r.Renew("a", at(110)) {
		t.Error("lock a was renewed while it was expiring")
	}
	step(111, both, "a lost=true", 118) // the previous revocation was not committed
	both[0] = lock("a", true)
	step(112, both, "", 117)
	step(117, both, "a lost=false", 118)
	step(118, both[1:], "b lost=true", 0)
	r.Forget()
	step(130, both[1:], "", 140)
}
