// The options of a member that runs in the container image, which also stands in for etcd's image and for
// Bitnami's. The image sets RALLYPOINT_IN_IMAGE. Without that variable, ImageOptions changes no option.
//
// Bitnami's image has scripts that read variables of their own. ImageOptions translates the common ones.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "server/common/config/near_misses.h"
#include "server/common/config/options.h"

namespace rallypoint::server {

inline constexpr std::string_view kImageVariable = "RALLYPOINT_IN_IMAGE";

/// `environment` has entries "NAME=value". Returns an empty text if the variable is not set.
std::string value_of_variable(const std::vector<std::string>& environment, std::string_view name);
bool runs_in_image(const std::vector<std::string>& environment);

/// Adds what --image-defaults sets where no flag or variable does.
void add_image_defaults(OptionValues& values, OptionError& dropped);

/// FailedPrecondition if the image or the Helm chart would let the network use a new cluster without a login,
/// and nobody has asked for that. Call it only when an empty directory is about to begin a cluster. Nothing
/// before that moment tells a new installation from a member that is added or has lost its volume.
Status check_may_found_cluster(const Options& options);

class ImageOptions {
 public:
  /// `flags` are the options of the command line. Bitnami's configuration file replaces them only together
  /// with --image-defaults.
  ImageOptions(const std::vector<std::string>& environment, const OptionValues& flags,
               bool has_image_defaults);

  /// The environment with the names of variables that read_variables() knows.
  [[nodiscard]] const std::vector<std::string>& environment() const { return environment_; }
  /// Chooses the data directory (image_volumes.h), and adds the texts that check_may_found_cluster() reads.
  /// Call it after the configuration file was applied.
  void complete(OptionValues& values, OptionFindings& findings) const;
  /// Notes what the variables and the file ask for, but the member would not do.
  void check(const Options& options, OptionFindings& findings) const;

 private:
  void add_unless_set(const std::string& name, const std::string& value);

  const bool is_in_image_;
  const std::string refusal_of_chart_;
  std::vector<std::string> environment_;
  bool uses_bitnamis_file_ = false;
  bool has_bitnamis_settings_ = false;  ///< variables ETCD_CFG_*
  OptionValues beside_file_;            ///< from variables that hold in spite of Bitnami's file
};

}  // namespace rallypoint::server
