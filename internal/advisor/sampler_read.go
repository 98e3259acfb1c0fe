package advisor

import (
	"context"
	"io"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/sched/throttle"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Read adds the first elements of a kernel map to the samples. A map that cannot be read, or has
// long values, adds none.
func (s *Sampler) Read(ctx context.Context, m mapwatch.Map) {
	if s.samples.Value.Bytes <= sample.MostJudged {
		s.ReadLong(ctx, m)
	}
}

// ReadLong is like Read, but accepts values of any length. It samples fewer elements if the values
// are long.
func (s *Sampler) ReadLong(ctx context.Context, m mapwatch.Map) {
	began := time.Now()
	if m.Shape().ValueBytes != s.samples.Value.Bytes || m.Shape().KeyBytes != s.samples.Key.Bytes {
		return
	}
	_ = m.Scan(ctx, func(keys, values []byte, n int) error {
		_ = s.add(keys, values, min(n, sample.MostRead*sample.MostJudged/max(s.samples.Value.Bytes, sample.MostJudged)), time.Since(began))
		return io.EOF
	})
}

// Watch repeats ReadLong for three seconds, so that the samples show which values programs and
// daemons write.
func (s *Sampler) Watch(ctx context.Context, m mapwatch.Map) {
	const reads, pause = 6, 500 * time.Millisecond
	for i := 0; i < reads && throttle.Sleep(ctx, pause) == nil; i++ {
		s.samples.EndRead(false)
		s.ReadLong(ctx, m)
	}
}

// Locate returns where a field is in the elements of the map.
func (s *Sampler) Locate(f schema.Field) (schema.Place, error) {
	return schema.Locate(f, s.samples.Key, s.samples.Value)
}

// Samples returns the samples, including the program uses that were passed to the latest call of
// Compare.
func (s *Sampler) Samples() *sample.Watched { return s.samples }

// Suspects returns the bytes that may be host-specific and have no configured field, or a doubtful
// one. Unlike Compare, it includes those that the sampled values would clear.
func (s *Sampler) Suspects() []sample.Advised { return sample.Suspects(s.samples, s.fields) }

// Check returns why Compare cannot compare the configured fields, or nil.
func (s *Sampler) Check() error {
	_, err := schema.Compile(s.fields, s.samples.Key, s.samples.Value)
	return err
}

// OtherClock returns the name of a configured time field that is over a month in the future in most
// elements, which reveals a wrong unit. It returns "" if there is none.
func (s *Sampler) OtherClock() string { return s.samples.OtherClock(s.fields) }

// ZeroedIn returns the name of a local field from which a line of the option keeps builds its key,
// or "". Such a field is zero on other hosts, so the key would be wrong there.
func (s *Sampler) ZeroedIn(reference string) string {
	r, err := schema.CompileReference(reference, s.samples.Key, s.samples.Value)
	if err != nil { // The status of the map reports this error.
		return ""
	}
	for _, f := range s.fields {
		place, _ := schema.Locate(f, s.samples.Key, s.samples.Value) // Check reports this error.
		isLocalValue := f.Kind == schema.Local && strings.HasPrefix(f.Name, "value")
		isAlwaysZeroed := !f.Initial && f.Bits == "" && len(f.When) == 0
		if isLocalValue && isAlwaysZeroed && r.Reads(place.At, place.Bytes) {
			return f.Name
		}
	}
	return ""
}
