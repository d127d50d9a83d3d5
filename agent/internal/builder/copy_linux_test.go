package builder

import "testing"

func TestResolveOwner(t *testing.T) {
	const passwd, groups = "application:x:1:1::/:\napp:x:1000:1001::/:\nbroken:x\n", "staff:x:50:app\n"
	for text, want := range map[string]struct {
		owner
		unknown string
	}{
		"app": {owner{1000, 1001}, ""}, "1000": {owner{1000, 1000}, ""}, "app:staff": {owner{1000, 50}, ""}, "7:8": {owner{7, 8}, ""},
		"app:root": {owner{1000, 0}, ""}, "root": {}, "broken": {owner{}, `user "broken"`}, "app:none": {owner{1000, 1001}, `group "none"`},
	} {
		if got, unknown := resolveOwner(text, passwd, groups); got != want.owner || unknown != want.unknown {
			t.Errorf("%s: got %v, %q, want %v", text, got, unknown, want)
		}
	}
}
