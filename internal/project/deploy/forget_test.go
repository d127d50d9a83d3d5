package deploy

import "testing"

func TestRecordGoesWithTheLastData(t *testing.T) {
	const record = "variable compose/shop"
	for name, c := range map[string]struct {
		files   string
		request DownRequest
		want    string
	}{
		"volumes deleted": {dbOnly, DownRequest{Volumes: true}, "!" + record},
		"no volumes":      {webOnly, DownRequest{Volumes: true}, "!" + record},
		"plain down":      {webOnly, DownRequest{}, record},
		"a volume stays":  {dbOnly, DownRequest{Volumes: true, KeepVolumes: []string{"shop_data"}}, record},
		"a job stays":     {"services:\n  a: {image: app}\n  b: {image: app}\n", DownRequest{Volumes: true, KeepJobs: []string{"shop-a"}}, record},
		"a host path":     {"services:\n  web: {image: app, volumes: ['/srv/media:/media']}\n", DownRequest{Volumes: true}, record + ".*NodeName"},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, f *fixture) {
				f.writeShop()
				f.write("compose.yaml", c.files)
				f.must(f.newRun().up())
				f.must(f.newRun().down(c.request))
				f.expect(c.want)
			})
		})
	}
}

func TestForgetRemovesNoJobAndNoData(t *testing.T) {
	const record = "variable compose/shop"
	for name, c := range map[string]struct {
		files   string
		running bool
		want    string
	}{
		"nothing left": {webOnly, false, "!" + record},
		"a job":        {webOnly, true, "shop-web.*running"},
		"a volume":     {dbOnly, false, "volume shop_data"},
		"a host path":  {"services:\n  web: {image: app, volumes: ['/srv/media:/media']}\n", false, record},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, f *fixture) {
				f.writeShop()
				f.write("compose.yaml", c.files)
				if f.must(f.newRun().up()); !c.running {
					f.must(f.newRun().down(DownRequest{}))
				}
				r := f.newRun()
				if err := r.Forget(r.ctx); (err == nil) != (name == "nothing left") {
					t.Errorf("Forget: %v", err)
				}
				f.expect(c.want)
			})
		})
	}
}
