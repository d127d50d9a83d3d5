package allocfs

import (
	"os"
	"reflect"
	"testing"
)

func TestLayout(t *testing.T) {
	image, chroot, root := PathAccess{Kind: ImageMounts}, PathAccess{Kind: ChrootMounts}, PathAccess{Kind: AsAnyUser}
	user := func(uid int) PathAccess { return PathAccess{AsUser, uid} }
	const sticky = 0o777 | os.ModeSticky
	for name, test := range map[string]struct {
		tasks []PathAccess // the layout is that of the first
		want  Layout
	}{
		"container":                  {[]PathAccess{image}, Layout{false, nil, 0o777, 0o777, 0o777}},
		"exec":                       {[]PathAccess{chroot, image, {}}, Layout{false, nil, 0o777, 0o777, 0o777}},
		"container with a root task": {[]PathAccess{image, root}, Layout{true, nil, sticky, 0o700, 0o777}},
		"container with a user task": {[]PathAccess{image, user(7)}, Layout{false, []int{7}, sticky, 0o700, 0o777}},
		"exec with a root task":      {[]PathAccess{chroot, root}, Layout{true, nil, sticky, 0o755, 0o700}},
		"several users":              {[]PathAccess{user(9), user(7), user(9)}, Layout{false, []int{7, 9}, sticky, 0o755, 0o700}},
	} {
		if got := LayoutFor(test.tasks, 0); !reflect.DeepEqual(got, test.want) {
			t.Errorf("%s: got %+v, want %+v", name, got, test.want)
		}
	}
}
