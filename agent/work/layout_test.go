package work

import (
	"os"
	"reflect"
	"testing"
)

func TestLayout(t *testing.T) {
	image, chroot, root := pathAccess{kind: imageMounts}, pathAccess{kind: chrootMounts}, pathAccess{kind: asAnyUser}
	user := func(uid int) pathAccess { return pathAccess{asUser, uid} }
	const sticky = 0o777 | os.ModeSticky
	for name, test := range map[string]struct {
		tasks []pathAccess // the layout is that of the first
		want  dirLayout
	}{
		"container":             {[]pathAccess{image}, dirLayout{false, nil, 0o777, 0o777, 0o777}},
		"exec":                  {[]pathAccess{chroot, image, {}}, dirLayout{false, nil, 0o777, 0o777, 0o777}},
		"container beside root": {[]pathAccess{image, root}, dirLayout{true, nil, sticky, 0o700, 0o777}},
		"container beside user": {[]pathAccess{image, user(7)}, dirLayout{false, []int{7}, sticky, 0o700, 0o777}},
		"exec beside root":      {[]pathAccess{chroot, root}, dirLayout{true, nil, sticky, 0o755, 0o700}},
		"several users":         {[]pathAccess{user(9), user(7), user(9)}, dirLayout{false, []int{7, 9}, sticky, 0o755, 0o700}},
	} {
		if got := layoutFor(test.tasks, 0); !reflect.DeepEqual(got, test.want) {
			t.Errorf("%s: got %+v, want %+v", name, got, test.want)
		}
	}
}
