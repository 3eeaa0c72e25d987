#include "storage/mvcc/etcd_hash.h"

#include <array>

#include "raft/base/crc32c.h"

namespace rallypoint::mvcc {
namespace {

// A CRC is a polynomial over GF(2), whose highest bit is the coefficient of x^0. It is linear:
// crc(a followed by b) = crc(a) * x^(8 * size of b) + crc(b).
constexpr uint32_t kCastagnoli = 0x82f63b78, kPolynomialOne = 1U << 31;

uint32_t multiply_polynomials(uint32_t a, uint32_t b) {
  uint32_t product = 0;
  for (; a != 0; a <<= 1) {
    product ^= (a >> 31) * b;
    b = b >> 1 ^ (b & 1) * kCastagnoli;
  }
  return product;
}

/// Element [i][n] is x^(8 * n * 256^i).
using PowerTables = std::array<std::array<uint32_t, 256>, 4>;

PowerTables make_power_tables() {
  PowerTables tables{};
  uint32_t step = kPolynomialOne >> 8;
  for (auto& table : tables) {
    table[0] = kPolynomialOne;
    for (size_t n = 1; n < table.size(); ++n) table[n] = multiply_polynomials(table[n - 1], step);
    step = multiply_polynomials(table.back(), step);
  }
  return tables;
}

}  // namespace

std::string etcd_row_key(const RowName& name) {
  std::string bytes;
  bytes.reserve(18);
  append_big_endian(bytes, name.revision.main);
  bytes += '_';
  append_big_endian(bytes, name.revision.sub);
  if (name.is_delete) bytes += 't';
  return bytes;
}

EtcdHash::EtcdHash() : crc_(crc32c(0, "key")) {}

void EtcdHash::add(const RowName& name, uint32_t value_crc, uint32_t value_bytes) {
  static const PowerTables powers = make_power_tables();
  crc_ = crc32c(crc_, etcd_row_key(name));
  for (size_t i = 0; value_bytes != 0; ++i, value_bytes >>= 8)
    crc_ = multiply_polynomials(powers[i][value_bytes & 255], crc_);
  crc_ ^= value_crc;
}

}  // namespace rallypoint::mvcc
