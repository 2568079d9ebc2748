package api

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/url"
	"strings"

	"github.com/edgeproxy/edgeproxy/internal/wire"
)

// QueryAnswer is the response to GET /api/v1/query.
type QueryAnswer struct {
	Columns   []string        `json:"columns"`   // names
	Rows      json.RawMessage `json:"rows"`      // see EncodeRows and Values
	Truncated bool            `json:"truncated"` // there are more rows
	Took      float64         `json:"took_ms"`
}

// QueryError is the error of a query that was rejected or stopped.
type QueryError struct {
	Code    int    `json:"code"` // HTTP status: 400 invalid SQL, 403 not permitted, 422 too slow, 413 too much memory
	Message string `json:"message"`
}

func (e *QueryError) Error() string { return e.Message }

// blob is the JSON form of a binary value.
type blob struct {
	Blob []byte `json:"blob"` // base64
}

// EncodeRows encodes rows as a JSON list of lists. Values are nil, int64, float64, string or
// []byte. A []byte becomes {"blob":"base64"}, and an infinite number or NaN becomes a string.
// EncodeRows modifies rows.
func EncodeRows(rows [][]any) (json.RawMessage, error) {
	for _, row := range rows {
		for i, v := range row {
			switch v := v.(type) {
			case []byte:
				row[i] = blob{v}
			case float64:
				if math.IsInf(v, 0) || math.IsNaN(v) {
					row[i] = fmt.Sprint(v)
				}
			}
		}
	}
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	err := e.Encode(wire.OrEmpty(rows))
	return bytes.TrimSpace(b.Bytes()), err
}

// Values decodes the rows. Values are nil, json.Number, string or, for a blob, []byte.
func (a QueryAnswer) Values() ([][]any, error) {
	var rows [][]any
	d := json.NewDecoder(bytes.NewReader(a.Rows))
	d.UseNumber()
	if err := d.Decode(&rows); err != nil {
		return nil, fmt.Errorf("invalid rows in the POP's response to the SQL query: %w", err)
	}
	for _, row := range rows {
		for i, v := range row {
			if m, ok := v.(map[string]any); ok {
				var b blob
				text, _ := json.Marshal(m)
				if err := json.Unmarshal(text, &b); err != nil {
					return nil, fmt.Errorf("invalid BLOB value in the POP's response to the SQL query: %w", err)
				}
				row[i] = b.Blob
			}
		}
	}
	return rows, nil
}

// Query returns a *QueryError or ErrUnavailable if it fails.
func (c *Client) Query(ctx context.Context, sql string) (QueryAnswer, error) {
	const maxURLQuery = 1 << 10 // bytes that every server and proxy accepts in a URL; longer SQL is in the body
	req, err := c.request(ctx, http.MethodGet, "/api/v1/query", url.Values{"sql": {sql}}, nil)
	if len(sql) > maxURLQuery {
		if req, err = c.request(ctx, http.MethodPost, "/api/v1/query", nil, nil); err == nil {
			req.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader(sql)), nil }
			req.ContentLength = int64(len(sql))
			req.Header.Set("Content-Type", "application/sql")
		}
	}
	if err != nil {
		return QueryAnswer{}, err
	}
	code, response, err := c.sendRequest(ctx, req)
	if err != nil {
		return QueryAnswer{}, err
	}
	if code != http.StatusOK {
		var e Error
		if json.Unmarshal(response, &e) == nil && e.Error != "" && (code == 400 || code == 403 || code == 408 || code == 422 || code == 413) {
			return QueryAnswer{}, &QueryError{Code: code, Message: e.Error}
		}
		return QueryAnswer{}, c.responseError(code, response)
	}
	var result QueryAnswer
	if err := json.Unmarshal(response, &result); err != nil {
		return result, fmt.Errorf("the response of %s is not from edgeproxy's admin API (%w): is this the POP's api_addr?", c.Addr(), err)
	}
	result.Columns = wire.OrEmpty(result.Columns)
	return result, nil
}
