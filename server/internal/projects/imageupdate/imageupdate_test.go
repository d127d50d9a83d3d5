package imageupdate

import (
	"strings"
	"testing"
	"time"
)

func TestNewestTagKeepsTheFormOfTheCurrentOne(t *testing.T) {
	for _, c := range []struct{ current, tags, constraint, want string }{
		{"1.9.0", "1.10.0 1.9.5 1.8.0 latest", "", "1.10.0"},
		{"1.9", "1.9.5 2 1.10", "", "1.10"},
		{"16.1-alpine", "17.0 16.4-alpine 17.0-bookworm 17.1-rc1-alpine", "", "16.4-alpine"},
		{"3.1-php8.1", "3.2-php8.3", "", ""},
		{"v2.10.0", "2.11.0 v2.10.7 v3.0.0-beta1", "", "v2.10.7"},
		{"10.8.0", "2021.12.16 10.9.1", "", "10.9.1"},
		{"2024.9.3", "2024.10.0 2023.12.4 10.0.0", "", "2024.10.0"},
		{"3", "20240101 4", "", "4"},
		{"2024-01-15", "2024-11-02 2024.12.01", "", "2024-11-02"},
		{"16.1", "16.4 17.0", "~> 16.0", "16.4"},
		{"2.1.0", "2.9.0 3.0.0", "< 3", "2.9.0"},
		{"1234abc", "9999abc", "", ""},
		{"abc123", "abc999", "", ""},
		{"latest", "1.0", "", ""},
		{"1.0", "1.99999999999999999999", "", ""},
	} {
		var constraints []string
		if c.constraint != "" {
			constraints = []string{c.constraint}
		}
		if got := NewestTag(c.current, strings.Fields(c.tags), constraints); got != c.want {
			t.Errorf("NewestTag(%q, %q, %q) = %q, want %q", c.current, c.tags, c.constraint, got, c.want)
		}
	}
}

// TestTagSchemesOfPopularImages has the schemes of real images. The other tags are those that must not be
// reported, although their numbers are higher.
func TestTagSchemesOfPopularImages(t *testing.T) {
	for _, c := range []struct{ image, current, newer, others string }{
		{"linuxserver/sonarr", "4.0.14.2939-ls281", "4.0.15.2941-ls291", "develop-4.0.16.2942-ls160 amd64-4.0.16.2942-ls292 4.0.16"},
		{"linuxserver/plex", "1.43.0.10492-121068a07-ls293", "1.43.0.10492-121068a07-ls297", "version-1.43.2.10687-563d026ea"},
		{"linuxserver/qbittorrent", "5.1.2-r2-ls415", "5.2.3_v2.0.13-ls470", "5.2.4-libtorrentv1"},
		{"linuxserver/jellyfin", "10.8.13-1-ls6", "10.10.7ubu2404-ls70", "10.11.11"},
		{"linuxserver/readarr", "0.4.18-nightly", "0.4.19-nightly", "0.4.20-develop"},
		{"plexinc/pms-docker", "1.40.5.8921-836b34c27", "1.43.5.11079-b3b13e506", "1.43.6.11100-b3b13e506-armhf"},
		{"searxng/searxng", "2026.5.31-7159b8aed", "2026.7.9-845683100", "2026.8.17"},
		{"minio/minio", "RELEASE.2025-04-22T22-12-26Z", "RELEASE.2025-09-07T16-13-09Z", "RELEASE.2025-10-15T17-29-55Z-cpuv1"},
		{"postgres", "17.2-alpine3.20", "17.6-alpine3.22", "18beta1-alpine3.22 18.0-bookworm 18.0-alpine"},
		{"postgres", "alpine3.18", "alpine3.22", "18-alpine3.22"},
		{"pgvector/pgvector", "pg16", "pg17", "0.8.0-pg18 pg18-trixie"},
		{"timescale/timescaledb", "2.17.2-pg16", "2.29.2-pg16", "2.30.2-pg18 2.30.2-pg16-oss"},
		{"tensorchord/pgvecto-rs", "pg14-v0.1.11", "pg14-v0.2.0", "pg14-v0.3.0-rootless"},
		{"immich-app/postgres", "14-vectorchord0.3.0-pgvectors0.2.0", "14-vectorchord0.4.3-pgvectors0.2.0", "17-vectorchord0.4.3"},
		{"immich-app/immich-server", "v1.98.0", "v3.1.0", "v3.2.0-rc.1 pr-20000 commit-4e2c1ea7f"},
		{"bitnami/postgresql", "17.6.0-debian-12-r0", "17.6.0-debian-12-r4", "17.6.0-debian-13-r0"},
		{"gitlab/gitlab-ce", "17.5.5-ce.0", "18.7.0-ce.0", "18.8.0-rc42.ce.0"},
		{"nextcloud", "29-fpm-alpine", "33-fpm-alpine", "34-apache 34.0.1-fpm-alpine"},
		{"wordpress", "6.7-php8.2-fpm", "6.8-php8.2-fpm", "6.9-php8.4-fpm"},
		{"home-assistant", "2024.8.3", "2026.8.3", "2026.9.0b1 2026.9.0.dev202608200230"},
		{"headscale/headscale", "v0.23.0-alpha12", "v0.23.0", "v0.23.0-beta1 v0.24.0-debug"},
		{"bitwarden/self-host", "2023.10.1-beta", "2024.8.0-beta", "dev"},
		{"hkotel/mealie", "api-v1.0.0beta-4", "api-v1.0.0beta-5", "frontend-v1.0.0beta-6"},
		{"dpage/pgadmin4", "2026-06-18-3", "2026-07-29-2", "9.9"},
		{"lldap/lldap", "2025-07-10-alpine-rootless", "2025-09-02-alpine-rootless", "2025-10-01-debian"},
		{"passbolt/passbolt", "4.2.0-1-ce", "4.2.0-2-ce", "4.3.0-1-pro"},
		{"ubuntu/bind9", "9.18-23.04_edge", "9.18-24.04_edge", "9.20-24.10_beta"},
		{"coturn/coturn", "4.6.2-r8", "4.6.2-r13", "4.7.0-r0-alpine"},
		{"metabase/metabase", "v0.58.2.x", "v0.59.6.x", "v0.60.x"},
		{"checkmk/check-mk-raw", "2.3.0p9", "2.3.0p30", "2.4.0-latest 2.4.0b1"},
		{"seafileltd/seafile-mc", "12.0-latest", "13.0-latest", "13.0.8"},
		{"clickhouse/clickhouse-server", "24.12-alpine", "26.5-alpine", "26.6.1.102-alpine"},
		{"traefik", "v2.11", "v3.7", "v3.8-windowsservercore-ltsc2022"},
		{"portainer/portainer-ce", "linux-arm64-2.19.4", "linux-arm64-2.33.5", "linux-amd64-2.34.0"},
		{"ggml-org/llama.cpp", "server-b9999", "server-b10001", "server-cuda-b10002"},
	} {
		tags := append(strings.Fields(c.others), c.current, c.newer, "latest")
		if got := NewestTag(c.current, tags, nil); got != c.newer {
			t.Errorf("%s:%s is updated to %q, want %s", c.image, c.current, got, c.newer)
		}
		if got := NewestTag(c.newer, tags, nil); got != "" {
			t.Errorf("%s:%s is updated to %s, want no update", c.image, c.newer, got)
		}
	}
}

func TestChannelsAndCommitsAreNotVersions(t *testing.T) {
	for tag, isChannel := range map[string]bool{"stable-alpine": true, "arm64v8-latest": true, "latest-x86_64": true,
		"addb6b7": false, "main-4e2c1ea7f": false, "sha-1234567": false} {
		if IsVersion(tag) || IsChannel(tag) != isChannel {
			t.Errorf("%s: IsVersion = %t, IsChannel = %t", tag, IsVersion(tag), IsChannel(tag))
		}
	}
}

func TestSplitReference(t *testing.T) {
	for reference, want := range map[string][3]string{
		"redis":                       {"redis", "latest", ""},
		"host:5000/app":               {"host:5000/app", "latest", ""},
		"host:5000/app:1.2@sha256:ab": {"host:5000/app:1.2", "1.2", "sha256:ab"},
		"app@sha256:ab":               {"app", "", "sha256:ab"},
	} {
		if name, tag, digest := SplitReference(reference); [3]string{name, tag, digest} != want {
			t.Errorf("SplitReference(%q) = %q, %q, %q, want %q", reference, name, tag, digest, want)
		}
	}
}

func TestWindowOpens(t *testing.T) {
	const layout = "Mon 2006-01-02 15:04"
	for _, c := range []struct{ window, now, want string }{
		{"", "Mon 2026-06-01 12:00", "Mon 2026-06-01 12:00"},
		{"02:00-05:00", "Mon 2026-06-01 03:00", "Mon 2026-06-01 03:00"},
		{"02:00-05:00", "Mon 2026-06-01 05:00", "Tue 2026-06-02 02:00"},
		{"Sun 22:00-04:00", "Mon 2026-06-01 03:59", "Mon 2026-06-01 03:59"},
		{"Sun 22:00-04:00", "Mon 2026-06-01 23:00", "Sun 2026-06-07 22:00"},
		{"fri-mon 00:00-24:00", "Tue 2026-06-02 12:00", "Fri 2026-06-05 00:00"},
		{"02:00-05:00 Europe/Berlin", "Mon 2026-06-01 03:00", "Tue 2026-06-02 00:00"},
	} {
		w, err := ParseWindow(c.window)
		now, _ := time.Parse(layout, c.now)
		if got := w.Next(now).UTC().Format(layout); err != nil || got != c.want {
			t.Errorf("window %q at %s opens at %s (%v), want %s", c.window, c.now, got, err, c.want)
		}
	}
	for _, text := range []string{"night", "Sat", "2-5", "02:00", "02:00-25:00", "02:00-05:00 Mars/Base", "02:00-05:00 Local", "Sat 02:00-05:00 UTC x"} {
		if _, err := ParseWindow(text); err == nil {
			t.Errorf("ParseWindow(%q) succeeded", text)
		}
	}
}

func FuzzWindowsAndTags(f *testing.F) {
	f.Add("Sat,Sun 22:00-04:00 Europe/Berlin", "v1.2.3-alpine")
	f.Add("02:00-02:00", "2024-01-15")
	f.Add("", "x86_64-1.2rc1-pg16-121068a07-ls3")
	now := time.Date(2026, 3, 28, 12, 0, 0, 0, time.UTC)
	f.Fuzz(func(t *testing.T, window, tag string) {
		if w, err := ParseWindow(window); err == nil {
			if next := w.Next(now); next.Before(now) || !w.Next(next).Equal(next) {
				t.Errorf("window %q opens at %s, and is not open then", window, next)
			}
		}
		if got := NewestTag(tag, []string{tag}, []string{window}); got != "" {
			t.Errorf("tag %q is newer than itself", tag)
		}
	})
}
