package restore

const JudgeLimit, StampLimit = judgeLimit, stampLimit

func (l *LoaderKeys) Begin(past *Past, how Opening) { l.begin(past, how) }

func (s Standing) IsPlain() bool { return s.isPlain() }
