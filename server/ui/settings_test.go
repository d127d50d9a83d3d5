package ui

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// submit posts a form that is written as a query string.
func (test *testUI) submit(path, form string) *httptest.ResponseRecorder {
	test.t.Helper()
	values, err := url.ParseQuery(form)
	if err != nil {
		test.t.Fatal(err)
	}
	return test.post(path, values, sameOriginHeaders...)
}

// expect checks a page's content. A text that starts with ! must be missing.
func (test *testUI) expect(got *httptest.ResponseRecorder, status int, texts ...string) {
	test.t.Helper()
	_, page, _ := strings.Cut(got.Body.String(), "<main")
	page += got.Header().Get("Location")
	if got.Code != status {
		test.t.Errorf("status %d, want %d:\n%s", got.Code, status, page)
	}
	for _, text := range texts {
		if text, missing := strings.CutPrefix(text, "!"); strings.Contains(page, text) == missing {
			test.t.Errorf("the page has %q: %t, want %t:\n%s", text, missing, !missing, page)
		}
	}
}

// expectSent checks the query and body of the last request to a route.
func (test *testUI) expectSent(route api.Route, name, want string) {
	test.t.Helper()
	got, sent := test.sent[route.Method+" "+route.URL(name)]
	if got = strings.TrimSpace(got); !sent || got != want {
		test.t.Errorf("%s %s got %s (sent: %t), want %s", route.Method, route.URL(name), got, sent, want)
	}
}

func newSettingsUI(t *testing.T) *testUI {
	w := newTestUI(t)
	w.allow(api.WriteOperator)
	w.responses["GET "+api.ChannelsList.Path] = []api.Channel{
		{Name: "team", ChannelSettings: api.ChannelSettings{Type: api.ChannelSlack, Label: "home", Delay: api.TextDuration(time.Hour)},
			Error: "no such host", Queued: 2, LastDelivery: time.Now()},
		{Name: "new"}}
	w.responses["GET "+api.DestinationsList.Path] = []api.Destination{{Name: "nas"}}
	w.responses["GET "+api.BackupSettingsRead.Path] = api.BackupSettings{Destinations: []string{"nas"}, Formats: []string{api.FormatRestic},
		Volumes: &cluster.BackupPolicy{Destination: "nas", Interval: time.Hour, MaxPause: time.Second}}
	w.responses["GET "+api.StorageClassesList.Path] = []api.StorageClass{{Name: "local", Default: true},
		{Name: "nas", Share: &cluster.Share{Type: cluster.SharePath, Path: "/mnt/nas"}}}
	return w
}

func TestSettingsListsShowStatus(t *testing.T) {
	w := newSettingsUI(t)
	w.expect(w.get(channelsLink.URL), http.StatusOK, "Failing", "no such host", "2 queued", "after 1h<", "Untested", "!>OK<")
	w.expect(w.get(channelsLink.URL+"/edit?name=team"), http.StatusOK, `value="slack" selected`, `value="home"`, `value="1h"`)
	w.expect(w.get(backupsLink.URL), http.StatusOK, "Delete nas", "Remove policy")
	w.expect(w.get(classesLink.URL), http.StatusOK, "/mnt/nas", "Use nas by default", "!Delete local")
}

func TestSettingsHideActionsFromOtherUsers(t *testing.T) {
	w := newSettingsUI(t)
	w.responses["GET "+api.AccessMay.URL(string(api.WriteOperator))] = api.AuthzResult{Refusal: "no"}
	w.expect(w.get("/ui/settings"), http.StatusSeeOther, classesLink.URL)
	w.expect(w.get(classesLink.URL), http.StatusOK, "/mnt/nas", "!<form", "!Add a class")
	w.expect(w.get(classesLink.URL+"/add"), http.StatusForbidden)
}

func TestSettingsActionsCallAPI(t *testing.T) {
	for _, c := range []struct {
		page, form string
		route      api.Route
		want       string
	}{
		{"notifications", "do=test&name=x", api.ChannelTest, ""},
		{"notifications", "do=delete&name=x", api.ChannelDelete, ""},
		{"notifications/edit", "name=x&type=email&url=+smtp://h&to=a@b,+c@d&delay=90s&headers=A:+b%0D%0A", api.ChannelWrite,
			`{"Type":"email","Delay":"1m30s","To":["a@b","c@d"],"URL":"smtp://h","Headers":{"A":"b"}}`},
		{"backups", "do=delete&name=x&force=true", api.DestinationDelete, "force=true"},
		{"backups/add", "name=x&location=s3://b&key=k&secret=s&recipients=age1a%0D%0Aage1b", api.DestinationWrite,
			`replace=false {"Location":"s3://b","Recipients":["age1a","age1b"],"AccessKeyID":"k","SecretAccessKey":"s"}`},
		{"storage", "do=default&name=x&capacity=1kib", api.StorageClassDefault, `{"CapacityBytes":1024}`},
		{"storage", "do=delete&name=x", api.StorageClassDelete, ""},
		{"storage/add", "name=x&share=smb://h/s&options=user%3Du&password=p+", api.StorageClassWrite,
			`{"Share":{"Type":"smb","Server":"h","Path":"/s"},"Credentials":{"Username":"u","Password":"p "}}`},
	} {
		w := newSettingsUI(t)
		w.responses[c.route.Method+" "+c.route.URL("x")] = nil
		form, _ := url.ParseQuery(c.form)
		if got := w.post("/ui/settings/"+c.page, form); got.Code != http.StatusForbidden || len(w.requests) > 0 {
			t.Errorf("%s from another site: status %d, want 403", c.page, got.Code)
		}
		if got := w.submit("/ui/settings/"+c.page, c.form); got.Code >= http.StatusBadRequest {
			w.expect(got, http.StatusSeeOther)
		}
		w.expectSent(c.route, "x", c.want)
	}
}

func TestBackupPolicyKeepsSettingsThatTheFormLacks(t *testing.T) {
	w := newSettingsUI(t)
	w.responses["PUT "+api.BackupPolicyWrite.Path] = api.BackupPolicyResponse{Warnings: []string{"volume db is skipped"}}
	w.expect(w.submit(backupsLink.URL+"/policy", "destination=nas&keep=0"), http.StatusBadRequest, "Backups to keep must be a positive number")
	w.expect(w.submit(backupsLink.URL+"/policy", "destination=nas&cron=@daily&keep=3"), http.StatusOK, "Volume db is skipped")
	if got, want := w.sent["PUT "+api.BackupPolicyWrite.Path], `{"Destination":"nas","Cron":"@daily","Keep":3,"MaxPause":1000000000}`; !strings.Contains(got, want) {
		t.Errorf("sent %s, want %s", got, want)
	}
}

func TestBackupPolicyFormHasCalendarRulesAndPatterns(t *testing.T) {
	w := newSettingsUI(t)
	w.responses["GET "+api.BackupSettingsRead.Path] = api.BackupSettings{Destinations: []string{"nas"}, Formats: []string{api.FormatRestic},
		Volumes: &cluster.BackupPolicy{Destination: "nas", KeepMonthly: 11, Exclude: &cluster.ExcludePatterns{"a,b", "tmp"}}}
	w.responses["PUT "+api.BackupPolicyWrite.Path] = api.BackupPolicyResponse{}
	w.expect(w.get(backupsLink.URL+"/policy"), http.StatusOK, `value="11"`, "a,b\ntmp")
	w.expect(w.submit(backupsLink.URL+"/policy", "destination=nas&daily=7&weekly=4&monthly=11&exclude=a,b%0D%0A%0D%0Atmp"), http.StatusSeeOther)
	want := `"KeepDaily":7,"KeepWeekly":4,"KeepMonthly":11,"Exclude":["a,b","tmp"]`
	if got := w.sent["PUT "+api.BackupPolicyWrite.Path]; !strings.Contains(got, want) {
		t.Errorf("sent %s, want %s", got, want)
	}
}

func TestDestinationTestShowsWarnings(t *testing.T) {
	w := newSettingsUI(t)
	w.responses["PUT "+api.DestinationTest.URL("nas")] = []api.DestinationResult{{Node: "a", Warning: "/mnt is only on this node"}}
	w.expect(w.submit(backupsLink.URL, "do=test&name=nas"), http.StatusOK, "Node a: /mnt is only on this node")
}

func TestFailedTestsNameTheirNodes(t *testing.T) {
	w := newSettingsUI(t)
	w.responses["PUT "+api.DestinationTest.URL("nas")] = []api.DestinationResult{{Node: "a"}, {Node: "b", Error: "read-only"}}
	w.expect(w.submit(backupsLink.URL, "do=test&name=nas"), http.StatusOK, "read-only", "cannot use it", "!has passed")
}

func TestRejectedFormsDoNotEchoSecrets(t *testing.T) {
	for _, c := range [][2]string{
		{"notifications/edit", "url=https://h/HUSH&secret=HUSH&headers=A:+HUSH"},
		{"notifications/edit", "url=https://h/HUSH&headers=HUSH"},
		{"backups/add", "location=s3://key:HU/SH@b&endpoint=https://HUSH@h&key=HUSH&secret=HUSH"},
		{"storage/add", "share=smb://h/s&options=vers%3D3,password%3DHUSH&password=HUSH"},
		{"storage/add", "share=//u:HUSH@h/s&options=user%3Du%25HUSH"},
	} {
		w := newSettingsUI(t)
		for _, route := range []api.Route{api.ChannelWrite, api.DestinationWrite, api.StorageClassWrite} {
			w.responses["PUT "+route.URL("kept")] = cluster.Errorf(cluster.CodeInvalid, "no")
		}
		w.expect(w.submit("/ui/settings/"+c[0], "name=kept&"+c[1]), http.StatusBadRequest, `value="kept"`, "Enter them again", "!HU")
	}
}
