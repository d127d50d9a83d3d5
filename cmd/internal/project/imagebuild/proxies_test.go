package imagebuild

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

func TestBuildArgumentsOverrideDockerProxies(t *testing.T) {
	file := filepath.Join(t.TempDir(), "config.json")
	const config = `{"proxies": {"default": {"httpProxy": "a", "httpsProxy": "b", "noProxy": "c"}, "tcp://engine": {"ftpProxy": "d"}}}`
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	var s Spec
	s.BuildArgs = map[string]string{"HTTPS_PROXY": "own", "no_proxy": ""}
	if err := s.loadProxies(file); err != nil || fmt.Sprint(s.BuildArgs) != "map[HTTPS_PROXY:own HTTP_PROXY:a http_proxy:a no_proxy:]" {
		t.Errorf("got %v, %v", s.BuildArgs, err)
	}
}
