package main

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing/fstest"
	"time"
)

// benchDockerfile has the shape of a typical application: dependencies, sources, and a final stage.
const benchDockerfile = `FROM scratch AS base
COPY busybox /bin/
RUN ["/bin/busybox", "--install", "-s", "/bin"]

FROM base AS build
WORKDIR /src
COPY dependencies.tar .
RUN mkdir modules && tar xf dependencies.tar -C modules
COPY src src
RUN mkdir /out && cat src/*/* | gzip >/out/bundle.gz

FROM base
COPY --from=build /src/modules /app/modules
COPY --from=build /out /app
CMD ["ls", "/app"]
`

// imageBuild times `cluster image build` and `docker build` in turns on the same context: 2,000
// source files of 4 KB, and an archive of 2,000 dependencies of 16 KB. It needs root, a static
// busybox and a Docker engine. DOCKER_BUILDKIT selects Docker's builder as usual.
//
// A cold build has new content and ignores the cache. Unlike Docker's, our result includes the layer
// archives that other nodes pull.
func (b *bench) imageBuild(ctx context.Context) error {
	busybox, err := exec.LookPath("busybox")
	if err != nil {
		return err
	}
	a, err := b.startOnDisk(ctx, "builds")
	if err != nil {
		return err
	}
	defer a.stop()
	const tag = "cluster-bench-build:1"
	defer exec.Command("docker", "image", "rm", tag).Run()
	builders := [][]string{{b.program, "image", "build", "-address", a.address}, {"docker", "build"}}
	cases := []string{"cold", "no change", "one source file changed"}
	var times [3][2][]time.Duration
	for round := range b.rounds {
		dir := filepath.Join(b.dir, fmt.Sprint("context-", round))
		if err := errors.Join(writeBuildContext(dir), install(busybox, filepath.Join(dir, "busybox"))); err != nil {
			return err
		}
		for i, name := range cases {
			if i == 2 {
				if err := writeRandom(filepath.Join(dir, "src", "0", "0"), 4<<10); err != nil {
					return err
				}
			}
			for turn := range builders {
				which := (turn + round) % len(builders)
				command := exec.CommandContext(ctx, builders[which][0], builders[which][1:]...)
				command.Args = append(command.Args, fmt.Sprint("--no-cache=", i == 0), "-t", tag, dir)
				command.Env = append(os.Environ(), "XDG_CACHE_HOME="+b.dir)
				begin := time.Now()
				if out, err := command.CombinedOutput(); err != nil {
					return fmt.Errorf("%s, %s: %w:\n%s", builders[which][0], name, err, out)
				}
				times[i][which] = append(times[i][which], time.Since(begin))
			}
		}
	}
	for i, name := range cases {
		fmt.Printf("build, %s: %s\n  docker build: %s\n", name, summarize(times[i][0]), summarize(times[i][1]))
	}
	return nil
}

func writeBuildContext(dir string) error {
	var archive bytes.Buffer
	dependencies := fstest.MapFS{}
	for i := range 2000 {
		dependencies[fmt.Sprint(i/50, "/", i)] = &fstest.MapFile{Data: randomBytes(16 << 10), Mode: 0o644}
		if err := writeRandom(filepath.Join(dir, "src", fmt.Sprint(i/50), fmt.Sprint(i)), 4<<10); err != nil {
			return err
		}
	}
	w := tar.NewWriter(&archive)
	return errors.Join(w.AddFS(dependencies), w.Close(), os.WriteFile(filepath.Join(dir, "dependencies.tar"), archive.Bytes(), 0o644),
		os.WriteFile(filepath.Join(dir, "Dockerfile"), []byte(benchDockerfile), 0o644))
}

func writeRandom(file string, size int) error {
	return errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, randomBytes(size), 0o644))
}

func randomBytes(size int) []byte {
	data := make([]byte, size)
	rand.Read(data) // never fails
	return data
}
