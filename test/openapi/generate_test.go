package openapi

import (
	"bytes"
	"flag"
	"log/slog"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/getkin/kin-openapi/openapi3"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/internal/operator/access"
)

const file = "../../api/openapi.json"

var update = flag.Bool("update", false, "write api/openapi.json")

func handlerOf(n api.Node) http.Handler {
	return api.NewServer(n, nil, func() {}, api.Config{}, time.Now, slog.New(slog.DiscardHandler)).Handler
}

func routes() []access.Route { return handlerOf(fake.Node{}).(access.Router).Routes() }

func TestMain(m *testing.M) {
	if flag.Parse(); *update {
		text, err := Generate(routes())
		if err == nil {
			err = os.WriteFile(file, text, 0o644)
		}
		if err != nil {
			panic(err)
		}
	}
	m.Run()
}

// load returns the committed file, which must be valid OpenAPI.
func load(t *testing.T) *openapi3.T {
	t.Helper()
	doc, err := openapi3.NewLoader().LoadFromFile(file)
	if err == nil {
		err = doc.Validate(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	return doc
}

func TestFileIsCurrent(t *testing.T) {
	want, err := Generate(routes())
	if err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(file); err != nil || !bytes.Equal(got, want) {
		t.Errorf("api/openapi.json differs from the routes and types: run 'go -C test/openapi test -update'; %v", err)
	}
}

func TestRoutesAndDescriptionsMustMatch(t *testing.T) {
	all := routes()
	for _, wrong := range [][]access.Route{all[1:], append(all, access.Route{Method: http.MethodGet, Pattern: "/v1/new"})} {
		if _, err := Generate(wrong); err == nil {
			t.Errorf("%d routes in place of %d are accepted", len(wrong), len(all))
		}
	}
}

func TestFileHasTheParametersOfTheIndex(t *testing.T) {
	var names []string
	for _, o := range operations() {
		for _, p := range o.query {
			names = append(names, p.name)
		}
	}
	index := send(t.Context(), handlerOf(fake.Node{}), "GET /index.txt").Body.String()
	for _, found := range regexp.MustCompile(`[?&]\w+`).FindAllString(index, -1) {
		if !slices.Contains(names, strings.TrimLeft(found, "?&")) {
			t.Errorf("/index.txt has the parameter %s, and operations.go does not", found)
		}
	}
}
