package openapi

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/getkin/kin-openapi/openapi3gen"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/internal/operator/access"
	"github.com/mapgossip/mapgossip/internal/operator/inspect"
	"github.com/mapgossip/mapgossip/node/status"
)

// Generate returns the OpenAPI file for these routes. It fails if a route has no description, or a
// description no route.
func Generate(routes []access.Route) ([]byte, error) {
	g := &generator{schemas: openapi3.Schemas{}, types: map[string]reflect.Type{}}
	doc := &openapi3.T{
		OpenAPI:    "3.0.3",
		Info:       &openapi3.Info{Title: "mapgossip agent", Version: "1", Description: introduction},
		Servers:    openapi3.Servers{{URL: "http://" + api.DefaultHTTP}},
		Paths:      openapi3.NewPaths(),
		Components: &openapi3.Components{Schemas: g.schemas},
	}
	unused := operations()
	for _, route := range routes {
		described, found := unused[route.Pattern]
		if !found {
			return nil, fmt.Errorf("route %s has no description: add one to operations.go", route.Pattern)
		}
		delete(unused, route.Pattern)
		doc.AddOperation(route.Path(), route.Method, g.operation(route, described))
	}
	if len(unused) > 0 {
		return nil, fmt.Errorf("the server has no routes %s: remove them from operations.go", slices.Sorted(maps.Keys(unused)))
	}
	if g.err != nil {
		return nil, g.err
	}
	file, err := json.MarshalIndent(doc, "", "  ")
	return append(file, '\n'), err
}

// lineSchemas is the extension that names the schemas of which each line of a body has one.
const lineSchemas = "x-line-schemas"

// generator collects the schemas of Go types.
type generator struct {
	schemas openapi3.Schemas
	types   map[string]reflect.Type // types has the Go type of each schema.
	err     error
}

func (g *generator) operation(route access.Route, described operation) *openapi3.Operation {
	o := &openapi3.Operation{OperationID: described.id, Summary: described.summary, Description: admitted(route.Level)}
	for _, wildcard := range regexp.MustCompile(`\{(\w+)\}`).FindAllStringSubmatch(route.Path(), -1) {
		o.AddParameter(openapi3.NewPathParameter(wildcard[1]).WithDescription(pathParameters[wildcard[1]]).WithSchema(openapi3.NewStringSchema()))
	}
	for _, p := range described.query {
		schema := openapi3.NewStringSchema()
		switch p.kind {
		case repeated:
			schema = openapi3.NewArraySchema().WithItems(schema)
		case boolean, number:
			schema.Type = &openapi3.Types{p.kind}
		}
		o.AddParameter(openapi3.NewQueryParameter(p.name).WithDescription(p.description).WithRequired(p.kind == required).WithSchema(schema))
	}
	if described.body != nil {
		o.RequestBody = &openapi3.RequestBodyRef{Value: openapi3.NewRequestBody().WithContent(g.content(described.body))}
	}
	response := func(description string, c content) *openapi3.Response {
		return openapi3.NewResponse().WithDescription(description).WithContent(g.content(c))
	}
	// Generated clients would apply a default response to a successful stream, too.
	failure := response("The agent cannot answer, or with 504 cannot confirm a write that it has made.", object(api.Error{}))
	failure.Headers = openapi3.Headers{"Retry-After": header(openapi3.NewIntegerSchema(), "With 503, if too many requests are in progress: the seconds to wait.")}
	refusal := response("The request is refused.", object(api.Error{}))
	refusal.Headers = openapi3.Headers{inspect.ErrorHeader: header(openapi3.NewStringSchema(), "The kind of the error, such as unknown-map or unknown-key.")}
	failure.Headers[inspect.ErrorHeader] = refusal.Headers[inspect.ErrorHeader]
	success := response("Success.", described.answer)
	if described.warns {
		success.Headers = openapi3.Headers{inspect.WarningHeader: header(openapi3.NewStringSchema(), "The map is not filled, so entries of the cluster may be missing.")}
	}
	if described.filters {
		success.Headers[inspect.FilterHeader] = header(openapi3.NewStringSchema(), "1 if the request has q. An agent of 0.8.0 ignores q, and does not send this header.")
	}
	o.Responses = openapi3.NewResponses(
		openapi3.WithName("4XX", refusal),
		openapi3.WithName("5XX", failure))
	o.AddResponse(http.StatusOK, success)
	if described.probe {
		o.AddResponse(http.StatusServiceUnavailable, response("The reasons for a no.", described.answer))
	}
	return o
}

func header(schema *openapi3.Schema, description string) *openapi3.HeaderRef {
	return &openapi3.HeaderRef{Value: &openapi3.Header{Parameter: openapi3.Parameter{Description: description, Schema: schema.NewRef()}}}
}

func admitted(level access.Level) string {
	const operators = "root, the agent's user and operators"
	switch level {
	case access.Public:
		return "Every caller may ask."
	case access.Content:
		return "Only for " + operators + "."
	}
	return "Only over loopback or the unix socket, for " + operators + "."
}

func (g *generator) content(c content) openapi3.Content {
	all := openapi3.Content{}
	for _, mediaType := range slices.Sorted(maps.Keys(c)) {
		var forms openapi3.SchemaRefs
		for _, value := range c[mediaType] {
			forms = append(forms, g.schema(value))
		}
		switch {
		case len(forms) == 0:
			all[mediaType] = openapi3.NewMediaType()
		case mediaType == linesType: // With a schema, generated clients decode the whole body as one object, and fail.
			var refs []string
			for _, form := range forms {
				refs = append(refs, form.Ref)
			}
			all[mediaType] = &openapi3.MediaType{Extensions: map[string]any{lineSchemas: refs}}
		case len(forms) == 1:
			all[mediaType] = openapi3.NewMediaType().WithSchemaRef(forms[0])
		default:
			all[mediaType] = openapi3.NewMediaType().WithSchema(&openapi3.Schema{AnyOf: forms})
		}
	}
	return all
}

// schema returns the schema of a value's type, and adds the structs in it to the components.
func (g *generator) schema(value any) *openapi3.SchemaRef {
	ref, err := openapi3gen.NewSchemaRefForValue(value, g.schemas, openapi3gen.SchemaCustomizer(complete), openapi3gen.CreateTypeNameGenerator(g.name),
		openapi3gen.CreateComponentSchemas(openapi3gen.ExportComponentSchemasOptions{ExportComponentSchemas: true, ExportTopLevelSchema: true}))
	if err != nil {
		g.err = fmt.Errorf("describe %T: %w", value, err)
	}
	return ref
}

// name returns the name of a struct's schema.
func (g *generator) name(t reflect.Type) string {
	if other, taken := g.types[t.Name()]; taken && other != t {
		g.err = fmt.Errorf("%s and %s would share a schema: rename the new type", t, other)
	}
	g.types[t.Name()] = t
	return t.Name()
}

// complete adds what follows from the rules of encoding/json: which members are always there, and
// which can be null.
func complete(_ string, t reflect.Type, _ reflect.StructTag, schema *openapi3.Schema) error {
	switch {
	case t == reflect.TypeFor[json.RawMessage]():
		schema.Description, schema.Nullable = anyValue, true
	case t == reflect.TypeFor[status.Severity]():
		*schema = *openapi3.NewArraySchema().WithItems(openapi3.NewStringSchema())
	case t.Kind() == reflect.Uint32 || t.Kind() == reflect.Int:
		schema.Format = "int64" // Without a format, some generators choose 32 bits with a sign.
	case t.Kind() == reflect.Uint64:
		schema.Format, schema.Max = "uint64", nil
	case t.Kind() == reflect.Struct && t != reflect.TypeFor[time.Time]():
		for _, field := range reflect.VisibleFields(t) {
			name, options, _ := strings.Cut(field.Tag.Get("json"), ",")
			member := schema.Properties[name]
			if member == nil || strings.Contains(options, "omit") {
				continue
			}
			schema.Required = append(schema.Required, name)
			switch kind := field.Type.Kind(); {
			case kind == reflect.Slice || kind == reflect.Map:
				member.Value.Nullable = true
			case kind == reflect.Pointer && field.Type.Elem().Kind() == reflect.Struct: // A reference can have no attributes of its own.
				schema.Properties[name] = openapi3.NewSchemaRef("", &openapi3.Schema{Nullable: true, AllOf: openapi3.SchemaRefs{member}})
			}
		}
	}
	return nil
}
