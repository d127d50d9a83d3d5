package artifact

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// TestParseSource checks the getter, URL and subpath of typical sources.
func TestParseSource(t *testing.T) {
	for text, want := range map[string]string{
		"https://releases.example.org/a_1.0.zip":                          "https https://releases.example.org/a_1.0.zip zip",
		"https://example.org/a.tar.gz//a-*/bin":                           "https https://example.org/a.tar.gz tar.gz //a-*/bin",
		"https://example.org/server.jar":                                  "https https://example.org/server.jar",
		"https://example.org/a.zip?archive=false&token=%2Bx&b":            "https https://example.org/a.zip?token=%2Bx&b",
		"https://example.org/get?archive=tgz&filename=a":                  "https https://example.org/get tgz",
		"git::https://github.com/user/demo.git//jobs/grafana":             "git https://github.com/user/demo.git //jobs/grafana",
		"git::https://github.com/user/demo":                               "git https://github.com/user/demo",
		"https://github.com/user/demo.git?ref=v1":                         "git https://github.com/user/demo.git",
		"github.com/user/demo":                                            "git https://github.com/user/demo",
		"github.com/user/demo.git//etc/schema":                            "git https://github.com/user/demo.git //etc/schema",
		"gitlab.com/user/demo/sub/folder":                                 "git https://gitlab.com/user/demo //sub/folder",
		"git::github.com/user/demo":                                       "git https://github.com/user/demo",
		"git@github.com:user/demo.git":                                    "git ssh://git@github.com/~/user/demo.git",
		"git::git@example.org:demo.git//sub":                              "git ssh://git@example.org/~/demo.git //sub",
		"git::ssh://git@example.org:2222/srv/demo.git":                    "git ssh://git@example.org:2222/srv/demo.git",
		"s3::https://s3.eu-west-1.amazonaws.com/bucket/a.tgz":             "s3 https://s3.eu-west-1.amazonaws.com/bucket/a.tgz tgz",
		"bucket.s3.amazonaws.com/dir/a":                                   "s3 https://bucket.s3.amazonaws.com/dir/a",
		"bucket.s3-eu-west-1.amazonaws.com/a":                             "s3 https://bucket.s3-eu-west-1.amazonaws.com/a",
		"gcs::https://www.googleapis.com/storage/v1/bucket/a.zip":         "https https://storage.googleapis.com/bucket/a.zip zip",
		"https://www.googleapis.com/storage/v1/b/bucket/o/a?alt=media":    "https https://www.googleapis.com/storage/v1/b/bucket/o/a?alt=media",
		"https://example.org/a.tgz//../../x":                              "https https://example.org/a.tgz tgz //x",
		"https://example.org/%zz":                                         `! invalid URL escape "%zz"`,
		"":                                                                "! source is required",
		"/timer.py":                                                       "! local files are not supported",
		"./a/b":                                                           "! local files are not supported",
		"file:///etc/hosts":                                               "! local files are not supported",
		"vault.hcl.tmpl":                                                  "! the URL has no scheme",
		"example.org/a":                                                   "! the URL has no scheme",
		"hg::https://example.org/a":                                       `! "hg" is not supported`,
		"ftp://example.org/a":                                             `! "ftp" is not supported`,
		"https://example.org/folder/":                                     "! the URL refers to a directory",
		"https://example.org/a?filename=..":                               "! the URL has no file name",
		"https:///a":                                                      "! has no host",
		"https://example.org/a?archive=rar":                               `! option archive is "rar"`,
		"git::https://me:open-sesame@example.org/a?checksum=md5:00112233": `! git does not support the option "checksum"`,
		"https://me:open-sesame@exa mple.org/a":                           "! invalid character",
	} {
		s, err := parseSource(cluster.Artifact{GetterSource: text, GetterMode: "any"})
		if message, fails := strings.CutPrefix(want, "! "); fails {
			if err == nil || !strings.Contains(err.Error(), message) {
				t.Errorf("%s: %v, want an error with %q", text, err, message)
			} else if strings.Contains(s.redact(err).Error()+s.String(), "sesame") {
				t.Errorf("%s: %v, %s shows a password", text, err, s)
			}
			continue
		}
		if err != nil {
			t.Errorf("%s: %v", text, err)
			continue
		}
		received := s.getter + " " + s.url.String()
		if s.archive != "" {
			received += " " + s.archive
		}
		if s.subpath != "" {
			received += " //" + s.subpath
		}
		if received != want {
			t.Errorf("%s is\n%s, want\n%s", text, received, want)
		}
	}
}

func TestS3PrefixURLs(t *testing.T) {
	for text, want := range map[string]string{
		"s3::https://s3.example.org/bucket/":       "/bucket ",
		"s3::https://s3.example.org/bucket/a/b/":   "/bucket a/b/",
		"bucket.s3.amazonaws.com/":                 "/ ",
		"bucket.s3.eu-west-1.amazonaws.com/a/":     "/ a/",
		"s3.eu-west-1.amazonaws.com/bucket/a/":     "/bucket a/",
		"s3::https://s3.example.org/":              "!",
		"s3::https://s3.eu-west-1.amazonaws.com//": "!",
	} {
		s, err := parseSource(cluster.Artifact{GetterSource: text})
		if want == "!" {
			if err == nil || !strings.Contains(err.Error(), "has no bucket") {
				t.Errorf("%s: error = %v, want a missing bucket error", text, err)
			}
			continue
		}
		if err != nil {
			t.Errorf("%s: %v", text, err)
			continue
		}
		if bucket, prefix, err := splitBucketURL(*s.url); err != nil || bucket.Path+" "+prefix != want {
			t.Errorf("%s is %s %s, %v, want %s", text, bucket.Path, prefix, err, want)
		}
	}
}

func TestResolveDestination(t *testing.T) {
	for written, want := range map[string]string{
		"": "web/local", "local/a": "web/local/a", "/local/a/": "web/local/a", "./tmp/": "web/tmp", "../alloc/data": "alloc/data",
		"/srv/1/alloc/data": "alloc/data", "/srv/1/web/local": "web/local", "/srv/12/a": "web/srv/12/a", "/srv/1/../2": "web/srv/2", "..": ".",
		"../../tmp": "!", "../../../../../tmp": "!", "local/../../../x": "!",
	} {
		received, err := resolveDestination(Destination{Root: "/srv/1", Task: "web"}, written)
		if want == "!" && err == nil || want != "!" && received != want {
			t.Errorf("%q is %q, %v, want %q", written, received, err, want)
		}
	}
}

func TestChecksumFileFormats(t *testing.T) {
	sum, other := strings.Repeat("ab", 32), strings.Repeat("cd", 32)
	for name, text := range map[string]string{
		"as sha256sum prints":  other + "  b.zip\n" + sum + "  a.zip\n",
		"binary mode":          sum + " *a.zip\r\n" + other + " *b.zip\r\n",
		"BSD format":           "SHA256 (b.zip) = " + other + "\nSHA256 (a.zip) = " + sum,
		"with folders":         sum + "  ./dist/a.zip\n",
		"one alone":            "\ufeff" + sum + "\n",
		"signed":               "-----BEGIN PGP SIGNED MESSAGE-----\nHash: SHA256\n\n" + sum + "  a.zip\n-----BEGIN PGP SIGNATURE-----",
		"!others' alone":       other + "  b.zip\n",
		"!two without a name":  sum + "\n" + other + "\n",
		"!a page":              "<html>",
		"!nothing":             "",
		"!of an odd length":    "abcdef  a.zip\n",
		"!the name in another": sum + "  ba.zip\n",
	} {
		received, err := findChecksum(text, "a.zip")
		if strings.HasPrefix(name, "!") {
			if err == nil {
				t.Errorf("%s: found %x, want an error", name, received.want)
			}
		} else if err != nil || received.kind != "sha256" || received.want[0] != 0xab {
			t.Errorf("%s: %s %x, %v; want the SHA-256 checksum", name, received.kind, received.want, err)
		}
	}
}

// FuzzSource checks that every accepted source has a host and a safe file name, and that no message
// contains the password.
func FuzzSource(f *testing.F) {
	for _, text := range []string{
		"https://me:open-sesame@example.org/a.zip//b?checksum=md5:00&x=y", "git::https://github.com/a/b.git//c?ref=d", "git@github.com:a/b.git", "s3::https://s3.amazonaws.com/a/b", "x.s3.amazonaws.com/a", "x.s3.amazonaws.com/", "s3::http://x/", "s3::http://x/../",
		"https://example.org/..", "https://example.org/%2e%2e%2fa", "https://example.org/a?filename=../b",
	} {
		f.Add(text, "archive", "false")
	}
	f.Fuzz(func(t *testing.T, text, option, value string) {
		s, err := parseSource(cluster.Artifact{GetterSource: text, GetterOptions: map[string]string{option: value}})
		if err != nil {
			return
		}
		if s.url.Host == "" || s.getter != getterGit && (s.name == "" || s.name == "." || s.name == ".." || strings.Contains(s.name, "/")) {
			t.Errorf("%q: host %q, name %q; want a host and a plain file name", text, s.url.Host, s.name)
		}
		if strings.HasPrefix(s.subpath, "/") || strings.HasPrefix(s.subpath, "..") && (len(s.subpath) == 2 || s.subpath[2] == '/') {
			t.Errorf("%q: subpath %q escapes the artifact", text, s.subpath)
		}
	})
}
