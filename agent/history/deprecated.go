package history

// Book is the former name of [Store].
//
// Deprecated: Use [Store].
type Book[Owner, Name comparable] = Store[Owner, Name]

// Most is the former name of [MaxSeries].
//
// Deprecated: Use [MaxSeries].
const Most = MaxSeries

// Points is the former name of [MaxPoints].
//
// Deprecated: Use [MaxPoints].
const Points = MaxPoints
