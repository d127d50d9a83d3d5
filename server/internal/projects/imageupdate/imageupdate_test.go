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
		{"v2.10.0", "2.10.7 v2.10.7 v3.0.0-beta1", "", "v2.10.7"},
		{"v2.10.0", "2.11.0 v2.10.7 3.0.0 2.12", "< 3", "2.11.0"},
		{"v2.10.0", "2.10.0 v2.10.0.5", "", ""},
		{"4.0.15", "4.0.16.2942 4.0.16", "", "4.0.16"},
		{"4.0.16.2941", "4.0.16.2942 4.0.16", "", "4.0.16.2942"},
		{"2.0-dev", "2.1 2.1-dev", "", "2.1-dev"},
		{"2.3.0p9", "2.3.0p30 2.4.0b1", "", "2.3.0p30"},
		{"linux-arm64-2.19.4", "linux-arm64-2.33.5 linux-amd64-2.34.0", "", "linux-arm64-2.33.5"},
		{"server-b9999", "server-b10001 server-cuda-b10002", "", "server-b10001"},
		{"pg16", "pg17 0.8.0-pg18 pg18-trixie", "", "pg17"},
		{"2.17.2-pg16", "2.29.2-pg16 2.30.2-pg18", "", "2.29.2-pg16"},
		{"17.6.0-debian-12-r0", "17.6.0-debian-12-r4 17.6.0-debian-13-r0", "", "17.6.0-debian-12-r4"},
		{"5.1.2-r2-ls415", "5.2.3_v2.0.13-ls470 5.2.4-libtorrentv1", "", "5.2.3_v2.0.13-ls470"},
		{"2026.5.31-7159b8aed", "2026.7.9-845683100", "", "2026.7.9-845683100"},
		{"10.8.0", "2021.12.16 10.9.1", "", "10.9.1"},
		{"2024.9.3", "2024.10.0 2023.12.4 10.0.0", "", "2024.10.0"},
		{"3", "20240101 4", "", "4"},
		{"2024-01-15", "2024-11-02 2024.12.01", "", "2024-11-02"},
		{"16.1", "16.4 17.0", "~> 16.0", "16.4"},
		{"2.1.0", "2.9.0 3.0.0", "< 3", "2.9.0"},
		{"5.1.2", "5.1.4 14.3.9 20.04.1", "", "5.1.4"},
		{"2.0.1", "9.6.0 16.0.1 17.2.0", "", "17.2.0"},
		{"0.14.8", "15.0.0", "", "15.0.0"},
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

// TestTagSchemesOfPopularImages has only real tags. They are from the history of these GitHub repositories:
// docker-library/official-images, getumbrel/umbrel-apps, runtipi/runtipi-appstore, onedr0p/home-ops,
// Haxxnet/Compose-Examples, ChristianLempa/homelab, bolens/homelab and JamesTurland/JimsGarage.
// The other tags of an image must not be reported.
func TestTagSchemesOfPopularImages(t *testing.T) {
	for _, c := range []struct{ image, current, newer, others string }{
		{"adguard/adguardhome", "v0.105.2", "v0.107.79", ""},
		{"authelia/authelia", "v4.38.0-beta2", "4.38.9", "v4.38.0-beta3 v4.38.0 master"},
		{"blakeblackshear/frigate", "0.13.0-beta7", "0.13.0-rc1", "0.12.0"},
		{"cloudflare/cloudflared", "2023.5.0", "2026.8.2", ""},
		{"dpage/pgadmin4", "2026-06-18-3", "2026-07-29-2", "9"},
		{"eclipse-temurin", "17.0.8.1_1-jre", "21.0.12_8-jre", "26-jre 26.0.2_10-jdk"},
		{"forgejo/forgejo", "11.0.0-rootless", "16.0.3-rootless", "16.0.3"},
		{"gitea/gitea", "1.12.2", "1.27.2", "1.27.2-rootless"},
		{"gitlab/gitlab-ce", "17.0.1-ce.0", "19.3.0-ce.0", ""},
		{"grafana/grafana", "13.0.1", "13.0.1-security-01", ""},
		{"grafana/grafana", "13.0.1-security-01", "13.0.2", ""},
		{"haproxy", "3.4-dev7", "3.4", "3.4-dev9 3.4.3"},
		{"home-assistant/home-assistant", "2023.6", "2024.5", "2026.8.3"},
		{"immich-app/immich-server", "v1.43.0", "v3.1.0", "v1.42.0_65-dev"},
		{"immich-app/postgres", "14-vectorchord0.3.0-pgvectors0.2.0", "16-vectorchord0.4.3-pgvectors0.2.0", ""},
		{"jellyfin/jellyfin", "10.8.0", "10.10.7", "10.11.0-rc1"},
		{"linuxserver/dokuwiki", "2022-07-31a-ls158", "2024-02-06b-ls250", ""},
		{"linuxserver/jackett", "v0.12.1582-ls39", "v0.16.1549-ls20", "version-v0.16.2131 0.24.2424"},
		{"linuxserver/plex", "version-1.32.5.7349-8f4248874", "version-1.41.0.8992-8463ad060", "1.43.3"},
		{"linuxserver/qbittorrent", "5.0.2-libtorrentv1", "5.1.4-libtorrentv1", "20.04.1"},
		{"linuxserver/sabnzbd", "2.3.9-0ubuntu1jcfp218.04-ls66", "3.0.2-ls72", ""},
		{"linuxserver/sonarr", "3.0.3.688-ls167", "3.0.3.935-ls46", "version-3.0.4.991 4.0.19"},
		{"louislam/uptime-kuma", "1", "2", "2.5.0"},
		{"mariadb", "12.0", "12.3", "12.3-rc 13.0-rc"},
		{"mealie-recipes/mealie", "v1.0.0-RC2", "v3.23.1", ""},
		{"minio/minio", "RELEASE.2019-12-17T23-16-33Z", "RELEASE.2025-02-07T23-21-09Z", ""},
		{"mongo", "8.2.7", "8.2.9", "8.3.0-rc5"},
		{"n8nio/n8n", "0.186.1", "2.36.5", ""},
		{"nextcloud", "29-fpm-alpine", "33-fpm-alpine", "34-apache 34.0.1-fpm-alpine"},
		{"nginx", "1.30.4-alpine", "1.31.3-alpine", "1.31.4-alpine-slim"},
		{"nginx", "stable-alpine3.17", "stable-alpine3.23", "mainline-alpine3.24"},
		{"nicolargo/glances", "3.4.0.3-full", "4.5.3.2-full", "4.5.3.2"},
		{"ollama/ollama", "0.1.33-rocm", "0.32.13-rocm", "0.32.14 rocm"},
		{"onedr0p/qbittorrent", "4.4.3.1", "4.4.5", ""},
		{"open-webui/open-webui", "0.7.2", "v0.11.0", "git-90503be"},
		{"paperless-ngx/paperless-ngx", "1.14", "2.1", "3.0.5"},
		{"photoprism/photoprism", "230625", "260305", "20210925 221105-bullseye"},
		{"pihole/pihole", "2022.01.1", "2026.07.2", "2022.12"},
		{"plexinc/pms-docker", "1.16.0.1226-7eb2c8f6f", "1.22.0.4163-d8c4875dd", "plexpass"},
		{"portainer/portainer-ce", "2.14.2-alpine", "2.39.6-alpine", "2.44.0 alpine"},
		{"postgres", "17.2-alpine3.20", "18.6-alpine3.24", "19beta3-alpine3.24"},
		{"prometheus/prometheus", "v2.51.0-rc.0-dedupelabels", "v2.51.0-dedupelabels", "v3.13.1"},
		{"python", "3.14.0b4", "3.14.7", ""},
		{"rabbitmq", "4.2.6-management", "4.2.9-management", "4.3.0-rc.1-management"},
		{"redis", "8.2-m01-alpine", "8.2-alpine", "8.8"},
		{"searxng/searxng", "2025.7.19-b95a3e9", "2026.8.20-487d7a96e", ""},
		{"shaneisrael/fireshare", "v1.3.3", "1.7.7", ""},
		{"tensorchord/pgvecto-rs", "pg14-v0.1.11", "pg14-v0.4.0", ""},
		{"traefik", "v2.11", "v3.7", "v3.7.9 v3.7-nanoserver-ltsc2025"},
		{"umami-software/umami", "postgresql-v2.11.3", "postgresql-v2.19.0", "3.3.1"},
		{"vaultwarden/server", "1.22.2", "1.37.1", "latest-alpine"},
		{"wordpress", "6.7-php8.2-fpm", "7.0-php8.2-fpm", "7.1-php8.5-fpm beta-7.1-php8.2-fpm"},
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
		"addb6b7": false, "main-4e2c1ea7f": false, "sha-1234567": false, "7083423": false, "build-3450896": false} {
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
