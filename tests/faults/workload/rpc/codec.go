package rpc

import (
	"fmt"
	"reflect"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
)

// codec converts between protobuf and structs whose fields have tags such as `field:"3"` or `field:"2,fixed"`.
// A field is an int64, a bool, a string, a struct, or a slice of strings or structs. Zero values are not sent,
// except through a pointer, which only requests may have.
type codec struct{}

func (codec) Name() string { return "proto" }

func (codec) Marshal(message any) ([]byte, error) { return encode(reflect.ValueOf(message)), nil }

func (codec) Unmarshal(data []byte, message any) error {
	return decode(data, reflect.ValueOf(message).Elem())
}

func tagOf(message reflect.Value, index int) (number protowire.Number, fixed bool) {
	text, _, fixed := strings.Cut(message.Type().Field(index).Tag.Get("field"), ",")
	parsed, err := strconv.Atoi(text)
	if err != nil {
		panic(fmt.Sprintf("field %d of %v has no number", index, message.Type()))
	}
	return protowire.Number(parsed), fixed
}

func encode(message reflect.Value) (data []byte) {
	for i := 0; i < message.NumField(); i++ {
		if field := message.Field(i); !field.IsZero() {
			number, fixed := tagOf(message, i)
			data = appendField(data, number, fixed, reflect.Indirect(field))
		}
	}
	return data
}

func appendField(data []byte, number protowire.Number, fixed bool, field reflect.Value) []byte {
	tagged := func(kind protowire.Type) []byte { return protowire.AppendTag(data, number, kind) }
	switch field.Kind() {
	case reflect.Slice:
		for i := 0; i < field.Len(); i++ {
			data = appendField(data, number, fixed, field.Index(i))
		}
		return data
	case reflect.Struct:
		return protowire.AppendBytes(tagged(protowire.BytesType), encode(field))
	case reflect.String:
		return protowire.AppendString(tagged(protowire.BytesType), field.String())
	case reflect.Bool:
		return protowire.AppendVarint(tagged(protowire.VarintType), protowire.EncodeBool(field.Bool()))
	}
	if fixed {
		return protowire.AppendFixed64(tagged(protowire.Fixed64Type), uint64(field.Int()))
	}
	return protowire.AppendVarint(tagged(protowire.VarintType), uint64(field.Int()))
}

func decode(data []byte, message reflect.Value) error {
	for len(data) > 0 {
		number, kind, length := protowire.ConsumeField(data)
		if length < 0 {
			return protowire.ParseError(length)
		}
		for i := 0; i < message.NumField(); i++ {
			if own, _ := tagOf(message, i); own != number {
				continue
			}
			if err := decodeField(data[protowire.SizeTag(number):length], kind, message.Field(i)); err != nil {
				return err
			}
		}
		data = data[length:]
	}
	return nil
}

func decodeField(data []byte, kind protowire.Type, field reflect.Value) error {
	switch target := field.Kind(); {
	case target == reflect.Slice:
		field.Set(reflect.Append(field, reflect.Zero(field.Type().Elem())))
		return decodeField(data, kind, field.Index(field.Len()-1))
	case target == reflect.Struct && kind == protowire.BytesType:
		content, _ := protowire.ConsumeBytes(data)
		return decode(content, field)
	case target == reflect.String && kind == protowire.BytesType:
		text, _ := protowire.ConsumeString(data)
		field.SetString(text)
	case target == reflect.Bool && kind == protowire.VarintType:
		number, _ := protowire.ConsumeVarint(data)
		field.SetBool(number != 0)
	case target == reflect.Int64 && kind == protowire.VarintType:
		number, _ := protowire.ConsumeVarint(data)
		field.SetInt(int64(number))
	case target == reflect.Int64 && kind == protowire.Fixed64Type:
		number, _ := protowire.ConsumeFixed64(data)
		field.SetInt(int64(number))
	default:
		return fmt.Errorf("a field of the type %v has the wire type %d", field.Type(), kind)
	}
	return nil
}
