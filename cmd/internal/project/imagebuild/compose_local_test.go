package imagebuild

import (
	"slices"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/types"
)

func TestBuildArgumentValuesStayOffTheCommandLine(t *testing.T) {
	s := types.ServiceConfig{Name: "web"}
	s.Build = &types.BuildConfig{Context: "/src", Dockerfile: "docker/File", Target: "prod", Args: types.NewMappingWithEquals([]string{"TOKEN=secret", "PATH=/x", "UNSET"})}
	args, env := BuildArguments(&types.Project{Name: "shop"}, s, "linux/arm64")
	want := "build --tag shop-web --file /src/docker/File --platform linux/arm64 --target prod --build-arg PATH=/x --build-arg TOKEN -- /src"
	if strings.Join(args, " ") != want || !slices.Equal(env, []string{"TOKEN=secret"}) {
		t.Errorf("got %q with %q", args, env)
	}
	if name := BuiltImageName("shop", "host:5000/web:1", nil); !strings.HasPrefix(name, "host:5000/web:build-") || name == BuiltImageName("other", "host:5000/web:1", nil) {
		t.Error(name)
	}
}
