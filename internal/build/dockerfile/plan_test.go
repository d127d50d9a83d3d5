package dockerfile

import (
	"errors"
	"fmt"
	"io/fs"
	"reflect"
	"slices"
	"strings"
	"testing"

	oci "github.com/opencontainers/image-spec/specs-go/v1"
)

var arm = oci.Platform{OS: "linux", Architecture: "arm", Variant: "v7"}

// resolveBase knows the images "base" and "triggers".
func resolveBase(source Source) (*Image, error) {
	image := &Image{}
	image.Config.Env, image.Config.Cmd = []string{"PATH=/bin", "PORT=8080"}, []string{"sh"}
	image.Config.Labels = map[string]string{"from": "base"}
	switch source.Image {
	case "docker.io/library/base:latest":
	case "docker.io/library/triggers:latest":
		image.Config.OnBuild = []string{"COPY app /app", "ENV TRIGGERED=yes"}
	default:
		return nil, errors.New("no such image")
	}
	return image, nil
}

func mustPlan(t *testing.T, text string, o Options) (*Plan, *Stage) {
	t.Helper()
	o.Dockerfile, o.Platform = []byte(text), arm
	plan, err := NewPlan(o, resolveBase)
	if err != nil {
		t.Fatal(err)
	}
	return plan, plan.Stages[len(plan.Stages)-1]
}

func wantEqual(t *testing.T, what string, got, want any) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%s = %#v, want %#v", what, got, want)
	}
}

func TestStageOfAnotherPlatformSuppliesFiles(t *testing.T) {
	const name = "docker.io/library/base:latest"
	plan, _ := mustPlan(t, "FROM --platform=linux/s390x base\nCOPY --from=base a /\nFROM --platform=linux/arm/v6 base\nRUN --mount=from=0,target=/in x\n", Options{})
	wantEqual(t, "pulls", plan.Pulls, []Source{{Image: name, Platform: "linux/arm/v6"}, {Image: name, Platform: "linux/s390x"}, {Image: name}})
}

func TestOptionalSSHMountIsLeftOut(t *testing.T) {
	plan, stage := mustPlan(t, "FROM base\nRUN --mount=type=ssh x\n", Options{})
	wantEqual(t, "mounts", len(stage.Steps[0].Run.Mounts), 0)
	wantEqual(t, "warnings", len(plan.Warnings), 1)
}

func TestPlanHasOnlyTheStagesOfTheTarget(t *testing.T) {
	const text = "FROM base AS tools\nFROM missing AS unused\nFROM tools AS build\nFROM scratch AS app\nCOPY --from=build /a /a\nFROM app AS debug\n"
	plan, _ := mustPlan(t, text, Options{Target: "APP"})
	var names []string
	for _, stage := range plan.Stages {
		names = append(names, stage.Name)
	}
	wantEqual(t, "stages", names, []string{"tools", "build", "app"})
	wantEqual(t, "images", plan.Images, []string{"docker.io/library/base:latest"})
}

func TestArgumentsReachRunButNotTheImage(t *testing.T) {
	plan, stage := mustPlan(t, `ARG BASE=missing GLOBAL=g HIDDEN=h
FROM $BASE
ARG GLOBAL TARGETPLATFORM TARGETVARIANT UNSET VERSION=1
ENV FULL=v$VERSION-$PORT$HIDDEN
RUN make`, Options{BuildArgs: map[string]string{"BASE": "base", "VERSION": "2", "http_proxy": "http://proxy", "TYPO": "x"}})
	run := stage.Steps[2].Run
	wantEqual(t, "RUN's variables", run.Env, []string{"PATH=/bin", "PORT=8080", "GLOBAL=g", "TARGETPLATFORM=linux/arm/v7", "TARGETVARIANT=v7", "VERSION=2", "FULL=v2-8080"})
	wantEqual(t, "RUN's proxies", run.ProxyEnv, []string{"HTTP_PROXY=http://proxy", "http_proxy=http://proxy"})
	wantEqual(t, "the image's variables", stage.Image.Config.Env, []string{"PATH=/bin", "PORT=8080", "FULL=v2-8080"})
	wantEqual(t, "warnings", plan.Warnings, []string{`build argument "TYPO" has no effect: Dockerfile declares no such ARG`})
}

func TestStagesDoNotChangeTheirBase(t *testing.T) {
	plan, child := mustPlan(t, "FROM base AS parent\nENV A=1\nEXPOSE 80\nFROM parent\nENV A=2\nLABEL from=child\nEXPOSE 53/UDP 90-91\nENTRYPOINT run it\n", Options{})
	parent := plan.Stages[0].Image.Config
	wantEqual(t, "the parent", fmt.Sprint(parent.Env, parent.Labels, parent.ExposedPorts, parent.Cmd), "[PATH=/bin PORT=8080 A=1] map[from:base] map[80/tcp:{}] [sh]")
	own := child.Image.Config
	wantEqual(t, "the child", fmt.Sprint(own.Env, own.Labels, own.ExposedPorts, own.Cmd, own.Entrypoint),
		"[PATH=/bin PORT=8080 A=2] map[from:child] map[53/udp:{} 80/tcp:{} 90/tcp:{} 91/tcp:{}] [] [/bin/sh -c run it]")
}

func TestTriggersRunFirstAndAreNotInherited(t *testing.T) {
	_, stage := mustPlan(t, "FROM triggers\nLABEL seen=$TRIGGERED\n", Options{})
	wantEqual(t, "the first step", fmt.Sprint(stage.Steps[0].Line, " ", stage.Steps[0].Text), "1 ONBUILD COPY app /app")
	wantEqual(t, "the label", stage.Image.Config.Labels["seen"], "yes")
	wantEqual(t, "the triggers", stage.Image.Config.OnBuild, []string(nil))
}

func TestNamedContextsReplaceImagesAndStages(t *testing.T) {
	plan, stage := mustPlan(t, "FROM missing AS tools\nRUN never\nFROM alpine:latest\nCOPY --from=docs a a\nCOPY --from=tools b b\n",
		Options{Contexts: map[string]string{"alpine": "base", "docs": "", "tools": ""}})
	wantEqual(t, "the base", stage.Base, Source{Image: "docker.io/library/base:latest"})
	wantEqual(t, "the first source", stage.Steps[0].Copy.From, Source{Context: "docs"})
	wantEqual(t, "the replaced stage", plan.Stages[0].Steps[0].Copy, &Copy{From: Source{Context: "tools"}, Inputs: []Input{{Path: "/"}}, Dest: "/"})
	wantEqual(t, "its steps", len(plan.Stages[0].Steps), 1)
}

func TestDestinationsAreAbsoluteAndKeepTheirSlash(t *testing.T) {
	for written, want := range map[string]string{".": "/app/", "x": "/app/x", "x/": "/app/x/", "x/.": "/app/x/", "/etc/../x": "/x", "../../..": "/"} {
		_, stage := mustPlan(t, "FROM scratch\nWORKDIR app\nCOPY a "+written, Options{})
		wantEqual(t, written, stage.Steps[1].Copy.Dest, want)
	}
}

func TestMountsGetDockersDefaults(t *testing.T) {
	_, stage := mustPlan(t, `FROM scratch
WORKDIR /src
RUN --mount=target=. --mount=type=cache,target=.cache --mount=type=secret,id=a/token --mount=type=secret,id=key,env=KEY,required <<EOF
#!/bin/sh
EOF`, Options{})
	wantEqual(t, "mounts", stage.Steps[1].Run.Mounts, []Mount{
		{Type: MountScript, Target: "/dev/pipes/EOF", ReadOnly: true, Script: "#!/bin/sh\n", Mode: 0o755},
		{Type: MountBind, Target: "/src", ReadOnly: true, From: Source{Context: MainContext}, Path: "/"},
		{Type: MountCache, Target: "/src/.cache", Path: "/", ID: ".cache", Sharing: "shared", Mode: 0o755},
		{Type: MountSecret, Target: "/run/secrets/token", ReadOnly: true, ID: "a/token", Mode: 0o400},
		{Type: MountSecret, ReadOnly: true, ID: "key", Required: true, Env: "KEY", Mode: 0o400},
	})
}

// refusals maps Dockerfiles to the start of their errors.
var refusals = map[string]string{
	"":                                   "Dockerfile: the file is empty",
	"\xff\xfeF\x00R\x00":                 "Dockerfile: the file is UTF-16",
	"ARG A":                              "Dockerfile: the file has no FROM",
	"RUN x":                              "Dockerfile:1: RUN must follow a FROM",
	"# syntax=example/other\nFROM base":  `Dockerfile:1: the custom frontend "example/other" is not supported`,
	"FROM base\n\nCOPPY a b":             "Dockerfile:3: unknown instruction: COPPY (did you mean COPY?)",
	"FROM base\nCOPY --fast a b":         "Dockerfile:2: unknown flag: --fast",
	"FROM base\nRUN <<EOF\nx":            "Dockerfile:2: unterminated heredoc",
	"FROM $NONE":                         `Dockerfile:1: the base image "$NONE" is empty`,
	"FROM Upper":                         `Dockerfile:1: "Upper" is neither an earlier stage nor an image name`,
	"FROM base\nCOPY --from=missing a b": "Dockerfile:2: no such image",
	"FROM --platform=linux/amd64 base AS a\nFROM a\nRUN x": "Dockerfile:3: the stage is for linux/amd64, but the build runs on linux/arm/v7",
	"FROM base AS a\nCOPY --from=a x x":                    "Dockerfile:2: --from=a: a stage can use only the stages before it",
	"FROM base\nCOPY --from=3 x x":                         "Dockerfile:2: --from=3: there is no such stage",
	"FROM base\nCOPY --from=$A x x":                        "Dockerfile:2: --from=$A: variables are not expanded here",
	"FROM base AS a\nEXPOSE x\nFROM a":                     `Dockerfile:2: invalid port "x"`,
	"FROM base\nSTOPSIGNAL SIGNONE":                        "Dockerfile:2: unknown signal",
	"FROM base\nCOPY --chmod=99 a b":                       "Dockerfile:2: --chmod=99 is not a mode",
	"FROM base\nCOPY --link --chown=app a b":               "Dockerfile:2: --chown=app: --link cannot look up names",
	"FROM base\nCOPY https://example.com/a b":              "Dockerfile:2: COPY cannot download a URL",
	"FROM base\nADD --checksum=sha256:00 a b":              "Dockerfile:2: --checksum needs exactly one source",
	"FROM base\nADD https://example.com/a.git#v1 b":        "Dockerfile:2: ADD of a Git repository is not supported",
	"FROM base\nRUN --mount=type=ssh,required x":           "Dockerfile:2: RUN --mount=type=ssh is not supported",
	"FROM base\nRUN --security=insecure x":                 "Dockerfile:2: RUN --security=insecure is not supported",
	"FROM base\nRUN --device=gpu x":                        "Dockerfile:2: RUN --device is not supported",
	"FROM base\nRUN --mount=type=cache x":                  "Dockerfile:2: RUN --mount needs a target",
	"FROM base\nRUN []":                                    "Dockerfile:2: RUN needs a command",
	"FROM base AS a\nONBUILD EXPOSE x\nFROM a":             `Dockerfile:3: ONBUILD EXPOSE x: invalid port "x"`,
}

func TestMistakesAreReportedWithTheirLine(t *testing.T) {
	for text, want := range refusals {
		_, err := NewPlan(Options{Dockerfile: []byte(text), Platform: arm}, resolveBase)
		if _, located := errors.AsType[*Error](err); !located || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%q: got %v, want %s", text, err, want)
		}
	}
}

func TestLimitsStopExpansionBombs(t *testing.T) {
	var many strings.Builder
	for i := range maxVariables + 1 {
		fmt.Fprintf(&many, "ENV V%d=1\n", i)
	}
	for text, want := range map[string]error{
		"ENV A=a\n" + strings.Repeat("ENV A=$A$A\n", 64):                              errTooLarge,
		"ENV A=a\n" + strings.Repeat("ENV A=$A$A\n", 16) + "ENV A=${A//a/$A}\n":       errTooLarge,
		strings.Repeat("EXPOSE 1-65535\n", 100):                                       errTooLarge,
		strings.Repeat("USER a\n", maxInstructions+1):                                 errTooManyInstructions,
		strings.Repeat("ONBUILD USER a\n", 100) + strings.Repeat("FROM first\n", 100): errTooManyInstructions,
		many.String(): errTooManyVariables,
	} {
		if _, err := Check(Options{Dockerfile: []byte("FROM base AS first\n" + text)}, true); !errors.Is(err, want) {
			t.Errorf("%.60q: got %v, want %v", text, err, want)
		}
	}
}

func TestCheckNeedsNoImages(t *testing.T) {
	o := Options{Dockerfile: []byte("FROM unknown AS unused\nEXPOSE x\nFROM --platform=linux/s390x unknown\nVOLUME $DATA\nRUN --mount=type=cache,target=$GOCACHE make\n"), Platform: arm}
	if plan, err := Check(o, false); err != nil || !slices.Equal(plan.Images, []string{"docker.io/library/unknown:latest"}) {
		t.Errorf("the target: got %+v, %v; want only the image unknown:latest", plan, err)
	}
	if _, err := Check(o, true); err == nil || !strings.HasPrefix(err.Error(), "Dockerfile:2: ") {
		t.Errorf("all stages: got %v, want an error in line 2", err)
	}
	if _, err := Check(Options{Dockerfile: []byte("FROM scratch\nVOLUME $DATA\n")}, true); err == nil {
		t.Error("an empty volume passed, although scratch sets no variables")
	}
}

func TestModes(t *testing.T) {
	for text, want := range map[string]fs.FileMode{"": 0o640, "755": 0o755, "4755": 0o755 | fs.ModeSetuid, "u+x,o=r": 0o744, "a+X": 0o640} {
		mode, err := ParseMode(text)
		if got := mode.Apply(0o640); err != nil || got != want {
			t.Errorf("%q: got %v, %v, want %v", text, got, err, want)
		}
	}
}

func FuzzPlan(f *testing.F) {
	for text := range refusals {
		f.Add(text)
	}
	f.Add("ARG A=base\nFROM $A AS a\nENV B=${A:-x}\nCOPY --chmod=u+x <<EOF /x\n$B\nEOF\nFROM triggers\nRUN --mount=from=a,target=/a x\n")
	f.Fuzz(func(t *testing.T, text string) {
		plan, err := NewPlan(Options{Dockerfile: []byte(text), Platform: arm}, resolveBase)
		if _, located := errors.AsType[*Error](err); err != nil && !located {
			t.Fatalf("the error has no location: %v", err)
		}
		if err != nil {
			return
		}
		for i, stage := range plan.Stages {
			if base := stage.Base.Stage; base != nil && !slices.Contains(plan.Stages[:i], base) {
				t.Fatalf("stage %q precedes its base", stage.Name)
			}
		}
		if _, err := Check(Options{Dockerfile: []byte(text), Platform: arm}, false); err != nil && !strings.Contains(text, "$") && !strings.Contains(text, "triggers") {
			t.Fatalf("the check refuses a Dockerfile that builds: %v", err)
		}
	})
}
