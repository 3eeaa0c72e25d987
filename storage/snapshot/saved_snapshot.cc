#include "storage/snapshot/saved_snapshot.h"

#include <openssl/evp.h>

#include <algorithm>
#include <memory>

#include "raft/base/shell_word.h"

namespace rallypoint::storage {
namespace {
constexpr uint64_t kPieceBytes = 64 << 10;
}  // namespace

Result<uint64_t> check_saved_snapshot(FileSystem& file_system, const std::string& path, const std::function<bool()>& is_cancelled) {
  const auto file = file_system.open(path, FileSystem::Mode::kRead);
  if (!file.is_ok()) return Status::failed_precondition("can't read " + path + ": " + file.status().message());
  const auto size = (*file)->size();
  if (!size.is_ok()) return size.status();
  if (*size <= kSnapshotDigestBytes) return Status::data_loss(path + " is no snapshot: it is " + std::to_string(*size) + " bytes long");
  const std::unique_ptr<EVP_MD_CTX, decltype(&EVP_MD_CTX_free)> digest{EVP_MD_CTX_new(), EVP_MD_CTX_free};
  EVP_DigestInit_ex(digest.get(), EVP_sha256(), nullptr);
  const uint64_t bytes = *size - kSnapshotDigestBytes;
  uint64_t dump_bytes = 0;  // the dump ends with a letter, so it is what lies before the last zeros
  for (uint64_t at = 0; at < bytes;) {
    if (is_cancelled && is_cancelled()) return Status(Code::kCancelled, "the check of " + path + " was cancelled");
    const auto piece = (*file)->read_at(at, std::min(kPieceBytes, bytes - at));
    if (!piece.is_ok()) return piece.status();
    if (piece->empty()) return Status::data_loss(path + " became shorter while it was read");
    EVP_DigestUpdate(digest.get(), piece->data(), piece->size());
    if (const size_t last = piece->find_last_not_of('\0'); last != std::string::npos) dump_bytes = at + last + 1;
    at += piece->size();
  }
  std::string computed(kSnapshotDigestBytes, '\0');
  EVP_DigestFinal_ex(digest.get(), reinterpret_cast<unsigned char*>(computed.data()), nullptr);
  const auto stored = (*file)->read_at(bytes, kSnapshotDigestBytes);
  if (!stored.is_ok()) return stored.status();
  if (*stored != computed)
    return Status::data_loss(path + " is damaged, or no snapshot: the SHA-256 at its end does not fit");
  return dump_bytes;
}

Status check_saved_database(FileSystem& file_system, const std::string& path, uint64_t page_bytes, bool needs_digest,
                            const std::function<bool()>& is_cancelled) {
  const auto file = file_system.open(path, FileSystem::Mode::kRead);
  if (!file.is_ok()) return Status::failed_precondition("can't read " + path + ": " + file.status().message());
  const auto size = (*file)->size();
  if (!size.is_ok()) return size.status();
  const uint64_t trailing_bytes = *size % page_bytes;
  if (trailing_bytes == 0 && !needs_digest) return Status::ok();
  if (trailing_bytes == kSnapshotDigestBytes) return check_saved_snapshot(file_system, path, is_cancelled).status();
  const std::string found = path + " is damaged: " + std::to_string(trailing_bytes) + " bytes follow its last page, where a SHA-256 of " +
                            std::to_string(kSnapshotDigestBytes) + " bytes belongs; ";
  if (trailing_bytes < kSnapshotDigestBytes) return Status::data_loss(found + "it was cut, so copy it again");
  return Status::data_loss(found + "copy it again, or remove what was appended with `truncate -s " +
                           std::to_string(*size - trailing_bytes + kSnapshotDigestBytes) + " " + shell_word(path) + "`");
}

}  // namespace rallypoint::storage
