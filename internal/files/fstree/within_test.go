package fstree

import "testing"

func TestIsWithinComparesWholeElements(t *testing.T) {
	for paths, want := range map[[2]string]bool{
		{"/a", "/a"}: true, {"/a/b", "/a"}: true, {"a/b", "a"}: true, {"/a", "/"}: true, {"/", "/"}: true,
		{"/a", "/a/b"}: false, {"/ab", "/a"}: false, {"a", "/"}: false,
	} {
		if got := IsWithin(paths[0], paths[1]); got != want {
			t.Errorf("IsWithin(%q, %q) = %v", paths[0], paths[1], got)
		}
	}
}
