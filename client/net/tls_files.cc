#include "client/net/tls_files.h"

#include <arpa/inet.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <cstdio>
#include <ctime>
#include <string_view>
#include <system_error>

#include "raft/base/option_text.h"

namespace rallypoint::net {
namespace {

/// A larger file is refused.
constexpr size_t kTlsFileBytesMax = 16 << 20;
constexpr std::string_view kPemBegin = "-----BEGIN ";

bool is_pem(std::string_view content) {
  return content.find(kPemBegin) != std::string_view::npos;
}

/// Returns PEM in the form that OpenSSL reads, and other content as it is.
std::string normalize_pem(const std::string& content) {
  std::string ascii = content;
  // This removes byte order marks and converts UTF-16.
  std::erase_if(ascii, [](unsigned char c) { return c == 0 || c >= 0x80; });
  if (!is_pem(ascii)) return content;
  std::string pem;
  for (std::string_view rest = ascii; !rest.empty();) {
    std::string_view line = rest.substr(0, rest.find_first_of("\r\n", 1));
    line = line.substr(0, line.find(kPemBegin, 1));  // `cat` joins files that lack a final newline.
    rest.remove_prefix(line.size());
    if (line = option_text::trim(line); !line.empty()) pem.append(line).push_back('\n');
  }
  return pem;
}

Result<std::string> read_raw_file(const std::string& path) {
  const auto unreadable = [&](int error) {
    return Status::invalid_argument("can't read " + path + ": " + std::generic_category().message(error));
  };
  if (is_pem(path)) return Status::invalid_argument("PEM text was given in place of the path of a file");
  std::FILE* file = std::fopen(path.c_str(), "rbe");
  if (file == nullptr) return unreadable(errno);
  std::string content;
  std::array<char, 4096> block;
  while (content.size() <= kTlsFileBytesMax && std::feof(file) == 0 && std::ferror(file) == 0)
    content.append(block.data(), std::fread(block.data(), 1, block.size(), file));
  const int error = std::ferror(file) != 0 ? errno : 0;
  std::fclose(file);
  if (error != 0) return unreadable(error);
  if (content.size() > kTlsFileBytesMax) return unreadable(EFBIG);
  if (content.empty()) return Status::invalid_argument(path + " is empty");
  return content;
}

Result<std::string> read_tls_file(const std::string& path) {
  const Result<std::string> content = read_raw_file(path);
  return content.is_ok() ? normalize_pem(*content) : content;
}

OpenSslPtr<BIO> memory_reader(const std::string& content) {
  return OpenSslPtr<BIO>(BIO_new_mem_buf(content.data(), static_cast<int>(content.size())));
}

int refuse_passphrase(char*, int, int, void*) {
  return -1;
}

template <class T, class ReadPem, class ReadDer>
Result<std::vector<std::shared_ptr<T>>> read_objects(const std::string& path, const std::string& kind,
                                                     ReadPem read_pem, ReadDer read_der) {
  const Result<std::string> content = read_tls_file(path);
  if (!content.is_ok()) return content.status();
  const OpenSslPtr<BIO> reader = memory_reader(*content);
  const bool pem = is_pem(*content);
  std::vector<std::shared_ptr<T>> objects;
  while (T* object = pem ? read_pem(reader.get(), nullptr, refuse_passphrase, nullptr)
                         : read_der(reader.get(), nullptr))
    objects.emplace_back(object, OpenSslFree());
  const bool is_damaged = pem && ERR_GET_REASON(ERR_peek_last_error()) != PEM_R_NO_START_LINE;
  ERR_clear_error();
  if (is_damaged) return Status::invalid_argument(path + " contains a truncated or damaged " + kind);
  if (objects.empty())
    return Status::invalid_argument(path + " contains no " + kind + " in PEM or DER format");
  return objects;
}

Result<std::shared_ptr<EVP_PKEY>> read_private_key(const std::string& path) {
  const Result<std::string> content = read_tls_file(path);
  if (!content.is_ok()) return content.status();
  const OpenSslPtr<BIO> reader = memory_reader(*content);
  EVP_PKEY* key = is_pem(*content)
                      ? PEM_read_bio_PrivateKey(reader.get(), nullptr, refuse_passphrase, nullptr)
                      : d2i_PrivateKey_bio(reader.get(), nullptr);
  ERR_clear_error();
  if (key != nullptr) return std::shared_ptr<EVP_PKEY>(key, OpenSslFree());
  if (content->find("ENCRYPTED") != std::string::npos)
    return Status::invalid_argument("the key in " + path +
                                    " has a passphrase; remove it with 'openssl pkey'");
  return Status::invalid_argument(path + " contains no complete private key in PEM or DER format");
}

std::string certificate_date(const ASN1_TIME* time) {
  std::tm parts{};
  ASN1_TIME_to_tm(time, &parts);
  std::array<char, 32> text;
  return {text.data(), std::strftime(text.data(), text.size(), "%Y-%m-%d %H:%M:%S UTC", &parts)};
}

}  // namespace

Result<Certificates> read_certificates(const std::string& path) {
  Result<Certificates> certificates =
      read_objects<X509>(path, "certificate", PEM_read_bio_X509_AUX, d2i_X509_bio);
  if (!certificates.is_ok()) return certificates;
  // OpenSSL decodes the extensions at their first use, and publishes them by an atomic that ThreadSanitizer
  // cannot see. So that happens here, before threads share a certificate.
  for (const auto& certificate : *certificates) X509_check_purpose(certificate.get(), -1, 0);
  ERR_clear_error();
  return certificates;
}

Result<RevocationLists> read_revocation_lists(const std::string& path) {
  return read_objects<X509_CRL>(path, "revocation list", PEM_read_bio_X509_CRL, d2i_X509_CRL_bio);
}

Result<KeyPair> read_key_pair(const std::string& cert_path, const std::string& key_path) {
  Result<Certificates> chain = read_certificates(cert_path);
  if (!chain.is_ok()) return chain.status();
  const auto key = read_private_key(key_path);
  if (!key.is_ok()) return key.status();
  const auto own = std::find_if(chain->begin(), chain->end(), [&](const auto& certificate) {
    return X509_check_private_key(certificate.get(), key->get()) == 1;
  });
  ERR_clear_error();
  if (own == chain->end())
    return Status::invalid_argument("the key in " + key_path + " does not match the certificate in " +
                                    cert_path);
  std::rotate(chain->begin(), own, own + 1);
  return KeyPair{std::move(*chain), *key};
}

Result<std::string> read_shared_key(const std::string& path) {
  Result<std::string> key = read_raw_file(path);
  if (!key.is_ok() || (key->size() >= 32 && key->size() <= 256)) return key;
  return Status::invalid_argument(path + " has " + std::to_string(key->size()) +
                                  " bytes, but a pre-shared key needs 32 to 256");
}

std::string common_name_of(const X509& certificate) {
  const X509_NAME* subject = X509_get_subject_name(&certificate);
  for (int i = X509_NAME_entry_count(subject) - 1; i >= 0; --i) {
    const X509_NAME_ENTRY* entry = X509_NAME_get_entry(subject, i);
    if (OBJ_obj2nid(X509_NAME_ENTRY_get_object(entry)) != NID_commonName) continue;
    unsigned char* text = nullptr;
    const int size = ASN1_STRING_to_UTF8(&text, X509_NAME_ENTRY_get_data(entry));
    std::string name(text, text + std::max(size, 0));
    OPENSSL_free(text);
    return name;
  }
  return "";
}

std::vector<std::string> hosts_of(const X509& certificate) {
  const OpenSslPtr<GENERAL_NAMES> names(
      static_cast<GENERAL_NAMES*>(X509_get_ext_d2i(&certificate, NID_subject_alt_name, nullptr, nullptr)));
  std::vector<std::string> hosts;
  for (int i = 0; i < sk_GENERAL_NAME_num(names.get()); ++i) {
    int type = 0;
    const void* value = GENERAL_NAME_get0_value(sk_GENERAL_NAME_value(names.get(), i), &type);
    if (type != GEN_DNS && type != GEN_IPADD) continue;
    const unsigned char* bytes = ASN1_STRING_get0_data(static_cast<const ASN1_STRING*>(value));
    const int size = ASN1_STRING_length(static_cast<const ASN1_STRING*>(value));
    std::array<char, INET6_ADDRSTRLEN> address;
    if (type == GEN_DNS)
      hosts.emplace_back(bytes, bytes + size);
    else if (size == 4 || size == 16)
      hosts.emplace_back(::inet_ntop(size == 4 ? AF_INET : AF_INET6, bytes, address.data(), address.size()));
  }
  return hosts;
}

std::string validity_problem(const X509& certificate) {
  if (const ASN1_TIME* end = X509_get0_notAfter(&certificate); X509_cmp_current_time(end) < 0)
    return "expired on " + certificate_date(end);
  if (const ASN1_TIME* begin = X509_get0_notBefore(&certificate); X509_cmp_current_time(begin) > 0)
    return "is not valid before " + certificate_date(begin);
  return "";
}

std::string take_openssl_error() {
  const char* reason = ERR_reason_error_string(ERR_peek_error());
  ERR_clear_error();
  return reason != nullptr ? reason : "unknown error";
}

}  // namespace rallypoint::net
