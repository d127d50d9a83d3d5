package imagecmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/cmd/internal/cli/clitest"
)

// None of these commands gets as far as a request to the agent.
func TestImageBuildChecksItsInput(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "Dockerfile")
	text := "ARG BASE=alpine\nFROM $BASE AS first\nFROM first AS good\nFROM scratch AS bad\nRUN --mount=type=ssh,required true\n"
	if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		args, want string
		status     int
	}{
		{"-check -target good DIR", "Dockerfile is valid: 2 stages, 1 base image", 0},
		{"--check --json --target=good --build-arg BASE -t ignored DIR", `"docker.io/library/debian:13"`, 0},
		{"-check -f - DIR", "Dockerfile is valid: 1 stage, 0 base images", 0},
		{"-check DIR", "Dockerfile:5: RUN --mount=type=ssh is not supported", 1},
		{"-t app DIR", "5 | RUN --mount=type=ssh,required true", 1},
		{"-check -target god DIR", "god", 1},
		{"DIR", "specify one with -t", 1},
		{"-t App DIR", "read flag -t", 1},
		{"-t app -memory 512 DIR", `read flag -memory: "512" is not a size`, 1},
		{"-t app -cpus 0 DIR", "read flag -cpus", 1},
		{"-t app -secret id=a,env=UNSET DIR", "UNSET is not set", 1},
		{"-t app -build-context assets DIR", "use NAME=DIR", 1},
		{"-t app DIR/Dockerfile", "it is not a directory", 1},
		{"-t app -f DIR/missing DIR", "read the Dockerfile", 1},
		{"-t app https://example.com/app.git", "clone or download it", 1},
	} {
		s := clitest.NewSession(t, Command)
		s.Stdin, s.Env["BASE"] = "FROM scratch", "debian:13"
		args := []string{"image", "build"}
		for _, arg := range strings.Fields(c.args) {
			args = append(args, strings.Replace(arg, "DIR", dir, 1))
		}
		if out, status := s.Run(args...); status != c.status || !strings.Contains(out, c.want) {
			t.Errorf("%s: got status %d, want %d and %q in:\n%s", c.args, status, c.status, c.want, out)
		}
	}
}
