package inspect

import "context"

// WarningHeader is the HTTP header that warns of an answer which may be incomplete.
const WarningHeader = "Mapgossip-Warning"

type warnKey struct{}

// WithWarnings returns a context with which api.Client calls warn for each WarningHeader. The
// released types of the Client have no place for a warning, and an empty listing has no rows.
func WithWarnings(ctx context.Context, warn func(text string)) context.Context {
	return context.WithValue(ctx, warnKey{}, warn)
}

// PassWarning gives a warning to the function of WithWarnings, if there are both.
func PassWarning(ctx context.Context, text string) {
	warn, wanted := ctx.Value(warnKey{}).(func(string))
	if wanted && text != "" {
		warn(text)
	}
}
