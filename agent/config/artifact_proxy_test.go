package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestArtifactsUseOnlyConfiguredProxy(t *testing.T) {
	getenv := func(name string) string { return "$" + name }
	for settings, want := range map[string]string{
		``:                                       `"" "" "" []`,
		`proxy = "http://p:1" no_proxy = ".lan"`: `"http://p:1" "http://p:1" ".lan" []`,
		`set_environment_variables = "https_proxy, NO_PROXY"`: `"" "$https_proxy" "$NO_PROXY" []`,
		`set_environment_variables = "HTTP_PROXY,HOME"`:       `"$HTTP_PROXY" "" "" [a.hcl:1: client.artifact.set_environment_variables supports only proxy variables, and has no effect for HOME]`,
		`proxy = "socks5://me:sesame@p"`:                      `"" "" "" [a.hcl:1: client.artifact.proxy is not an HTTP proxy: `,
	} {
		c, warnings, err := loadTexts(t, "client { artifact { "+settings+" } }")
		if err != nil {
			t.Fatal(err)
		}
		httpProxy, httpsProxy, noProxy := c.Client.Artifact.Proxies(getenv)
		if got := fmt.Sprintf("%q %q %q %v", httpProxy, httpsProxy, noProxy, warnings); !strings.HasPrefix(got, want) || strings.Contains(got, "sesame") {
			t.Errorf("%s\n got %s\nwant %s", settings, got, want)
		}
	}
}
