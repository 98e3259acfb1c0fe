package api

import (
	_ "embed"
	"net/http"

	"github.com/mapgossip/mapgossip/internal/operator/access"
)

// openAPI is written by 'go -C test/openapi test -update'. That module has its own go.mod, so that
// neither the agent nor a program that embeds it depends on the generator.
//
//go:embed openapi.json
var openAPI []byte

func answerOpenAPI(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write(openAPI) // It fails if the client has gone.
}

// router is the handler of a Server. It shows the generator its routes without an exported name.
type router struct {
	http.Handler
	routes []access.Route
}

func (r router) Routes() []access.Route { return r.routes }
