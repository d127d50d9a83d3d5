package containerpolicy

import (
	"strconv"
	"strings"
	"testing"
)

func allowance(t *testing.T, texts string) (a Allowance) {
	t.Helper()
	for text := range strings.FieldsSeq(texts) {
		p, err := ParsePermission(text)
		if err != nil {
			t.Fatal(err)
		}
		a = a.With(p)
	}
	return a
}

func TestAllowanceCoversOnlyWhatItNames(t *testing.T) {
	a := DecodeAllowance(allowance(t, "cap=CAP_NET_ADMIN path=/srv/data/ read-only-path=/media").Encode())
	for need, want := range map[string]bool{
		"cap=net_admin": true, "cap=sys_admin": false, "cap=all": false, "privileged": false,
		"path=/srv/data": true, "path=/srv/data/x": true, "read-only-path=/srv/data": true,
		"path=/srv": false, "path=/srv/database": false, "path=/srv/data/../x": false,
		"read-only-path=/media/films": true, "path=/media": false,
	} {
		if got := a.Covers(allowance(t, need)[0]); got != want {
			t.Errorf("%s: got %t, want %t", need, got, want)
		}
	}
}

func TestBindPermission(t *testing.T) {
	for modes, want := range map[string]Kind{"ro": ReadOnlyPath, "ro,rslave": ReadOnlyPath, "": Path, "ro,z": Path, "ro,rshared": Path} {
		if got := BindPermission("/x", strings.Split(modes, ",")).Kind; got != want {
			t.Errorf("modes %q need %s, want %s", modes, got, want)
		}
	}
}

func TestInvalidPermissionsAreRefused(t *testing.T) {
	for _, text := range []string{"", "root", "privileged=no", "cap=", "cap=a b", "cap=net_admn", "macvlan=", "macvlan=eth0,eth1", "path=data", "path=/a\nb", "path=/${meta.x}"} {
		if p, err := ParsePermission(text); err == nil {
			t.Errorf("%q is read as %v, want an error", text, p)
		}
	}
}

func TestMinimalFlags(t *testing.T) {
	got := allowance(t, "read-only-path=/a/b privileged path=/a path=/a cap=kill read-only-path=/c").Minimal().Flags(strconv.Quote)
	if want := `-cap "kill" -path "/a" -privileged -read-only-path "/c"`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestPathKeepsItsFirstTarget(t *testing.T) {
	if a := (Allowance{{Path, "/a", "/a"}}).With(Permission{Path, "/a", "/b"}); len(a) != 1 || a[0].Target != "/a" {
		t.Errorf("got %+v, want only the target /a", a)
	}
}
